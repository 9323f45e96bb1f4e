"""What can be recovered from damaged directories, and whether that is all."""

import errno

import pytest
from msgspec.structs import replace

from raftcache.storage.advice import OtherFormat
from raftcache.storage.identity import decode_identity, encode_identity
from raftcache.storage.wal import decode_batches
from raftcache.storage.wal_format import HEADER_BYTES, SECTOR_BYTES, decode_segment_header
from raftcache.storage.wal_reader import scan_segment
from tests.support.damaged_folders import (
    cluster_with,
    files_of,
    flipped,
    history,
    last_index,
    salvage_of,
    segments_in,
    with_damaged_log,
    with_damaged_snapshots,
)

pytestmark = pytest.mark.slow


def test_logs_are_chained_unless_there_is_a_gap():
    logs = [with_damaged_snapshots(files_of(name)) for name in ("n1", "n2")]
    sources = set()
    for missed in range(1, len(history())):
        found = salvage_of(cluster_with(*logs, files_of("n3", missed)))

        base, longest = min((found.findings[n].parts[0].base.last_index, n) for n in ("n1", "n2"))
        meets = last_index(missed) >= base
        end = last_index(0 if meets else missed)
        assert (found.is_complete, found.newest_end.last_index) == (meets, last_index())
        indexes = [entry.index for entry in found.log.entries]
        assert indexes == list(range(found.findings["n3"].snapshot_index + 1, end + 1))
        sources.add(found.log.nodes)
    assert sources >= {(longest,), ("n3", longest), ("n3",)}


@pytest.mark.parametrize(
    "damage",
    [
        flipped,
        lambda data, offset: data[:offset],
        lambda data, offset: data[:offset].ljust(len(data), b"\0"),
    ],
    ids=["flipped", "truncated", "zeroed"],
)
def test_a_log_is_read_up_to_its_damage(damage):
    files = files_of("n1", len(history()) - 1)
    (name,) = segments_in(files)
    sound = salvage_of(cluster_with(files, {}, {})).log.entries
    lengths = []
    for offset in range(34, len(files[name]), SECTOR_BYTES):
        found = salvage_of(cluster_with(files | {name: damage(files[name], offset)}, {}, {}))

        assert found.log.entries == sound[: len(found.log.entries)]
        assert not found.is_complete
        lengths.append(len(found.log.entries))
    without_entries = 3  # The header, the frame of the bootstrap, and the first vote.
    assert set(lengths[:without_entries]) == {len(sound) if damage is flipped else 0}
    assert lengths[without_entries:] == sorted(lengths[without_entries:])
    assert set(lengths) == set(range(len(sound) + 1))


def test_damage_before_the_snapshot_and_a_lost_identity_cost_no_entry():
    files = with_damaged_log(files_of("n1"), segment=0)
    del files["identity"], files[segments_in(files)[1]]

    assert salvage_of(cluster_with(files, {}, {})).log.end.last_index == last_index()


@pytest.mark.parametrize("age", ["new", "compacted"])
@pytest.mark.parametrize(
    "damage",
    [lambda data: flipped(data, 34), lambda data: bytes(SECTOR_BYTES) + data[SECTOR_BYTES:]],
    ids=["flipped", "zeroed"],
)
def test_damaged_headers_of_segments_cost_no_entry(damage, age):
    files = files_of("n1", len(history()) - 1 if age == "new" else 0)
    sound = salvage_of(cluster_with(files, {}, {})).log
    damaged = {name: damage(files[name]) for name in segments_in(files)}
    assert sound.entries

    for changes in (damaged, *({name: data} for name, data in damaged.items())):
        assert salvage_of(cluster_with(files | changes, {}, {})).log == sound
    of_unknown_cluster = salvage_of(cluster_with(damaged, {}, {}))
    assert of_unknown_cluster.findings["n1"].end is None


def with_damaged_frames(files):
    """Yield the entries of each frame, and the files with damage in that frame."""
    for name in segments_in(files):
        data = files[name]
        header = decode_segment_header(data[:SECTOR_BYTES], name)
        for offset, payload in scan_segment(name, data, header).frames:
            indexes = [entry.index for batch in decode_batches(payload) for entry in batch.entries]
            for place in (8, HEADER_BYTES):
                yield indexes, files | {name: flipped(data, offset + place)}


@pytest.mark.parametrize("missed", range(4))
def test_the_frames_after_damage_are_used_if_another_file_has_the_damaged_entries(missed):
    files, lagging = files_of("n1", missed), files_of("n2", missed + 1)
    sound = salvage_of(cluster_with(files, {}, {}))
    for indexes, damaged in with_damaged_frames(files):
        lost = [index for index in indexes if index > sound.log.base.last_index]

        alone = salvage_of(cluster_with(damaged, {}, {})).log
        together = salvage_of(cluster_with(damaged, lagging, {})).log

        assert alone.end.last_index == (lost[0] - 1 if lost else last_index(missed))
        assert alone.entries == sound.log.entries[: len(alone.entries)]
        assert (together.end == sound.log.end) == (last_index(missed) not in lost)


def test_only_the_log_of_a_diverged_node_is_used():
    cluster = cluster_with(files_of("n1"), files_of("n2", missed=10), {})
    assert salvage_of(cluster).snapshot_node == "n1"

    found = salvage_of(cluster, diverged=["n1"])

    assert (found.snapshot_node, found.log.end.last_index) == ("n2", last_index())
    assert found.findings["n1"].is_damaged


def test_a_file_of_another_release_is_not_taken_for_damage():
    files = files_of("n1")
    files["identity"] = encode_identity(replace(decode_identity(files["identity"], ""), format=99))

    with pytest.raises(OtherFormat):
        salvage_of(cluster_with(files, {}, {}))


@pytest.mark.parametrize("number", [errno.EACCES, errno.EMFILE, errno.ESTALE, errno.ENOMEM])
def test_an_unreadable_disk_is_damage_but_other_errors_are_not(number):
    cluster = cluster_with(files_of("n1"), files_of("n2"), {})
    disk = cluster.hosts["n1"].disk
    disk.fail("read", errno.EIO, times=1_000)
    assert salvage_of(cluster).findings["n1"].is_damaged

    disk.stop_failing()
    disk.fail("open", number)
    with pytest.raises(OSError, match=f"Errno {number}"):
        salvage_of(cluster)
