"""A data directory is refused if it is incomplete or belongs to another node."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from raftcache.common.system.host import kernel_boot_id
from raftcache.errors import (
    CorruptRecord,
    DirectoryLocked,
    DiskFailed,
    StorageError,
    WrongDirectory,
)
from raftcache.storage.directory import bootstrap
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import (
    Durability,
    Identity,
    decode_identity,
    encode_identity,
)
from tests.support.disks import ScriptedDisk
from tests.support.effort import thinned

from .builders import (
    BOOT_ID,
    CLUSTER_ID,
    DIRECTORY,
    append,
    batch,
    copy_of,
    entry,
    identity,
    make,
    many_segments,
    recovered_from,
    reopen,
    segment_path,
    unwritten,
    written_disk,
)

OTHER_CLUSTER = "f" * 32


@pytest.mark.parametrize(
    ("cluster_id", "node_id", "incarnation", "says"),
    [
        (OTHER_CLUSTER, "n1", 1, "can't serve node n1 of cluster ffff"),
        (CLUSTER_ID, "n2", 1, "belongs to node n1#1 of cluster 0123456789abcdef"),
        (CLUSTER_ID, "n1", 2, "never takes over the state of another"),
    ],
)
def test_directory_of_another_node_is_refused_and_unchanged(
    cluster_id: str, node_id: str, incarnation: int, says: str
) -> None:
    disk = written_disk([batch(entry(1), term=1)])
    changes = disk.calls.copy()

    with pytest.raises(WrongDirectory, match=says):
        reopen(DIRECTORY, disk, cluster_id=cluster_id, node_id=node_id, incarnation=incarnation)

    assert disk.calls == changes


def test_an_empty_or_missing_directory_never_becomes_a_node_by_opening(tmp_path: Path) -> None:
    """A node that lost its state could vote twice in a term."""
    for directory in (tmp_path, tmp_path / "missing"):
        with pytest.raises(WrongDirectory, match="holds no state of a node"):
            reopen(str(directory))

    assert list(tmp_path.iterdir()) == []


def test_an_identity_whose_log_is_gone_never_votes() -> None:
    disk = written_disk([batch(entry(1), term=1)])
    disk.remove(segment_path())

    with pytest.raises(WrongDirectory, match=r"lacks wal-00000001\.seg"):
        recovered_from(disk)


@pytest.mark.parametrize("left", [0, 1, 511, 512, 1023, 1024, 8191])
def test_a_log_that_was_cut_short_is_refused(left: int) -> None:
    """A segment has its full length before it has its name, so no crash shortens it."""
    disk = written_disk([batch(entry(1), term=1)])
    data = disk.content(segment_path())[:left]
    disk.put(segment_path(), data)

    with pytest.raises(CorruptRecord) as caught:
        recovered_from(disk)

    assert caught.value.offset in (0, left)


def test_a_log_without_frames_is_refused() -> None:
    disk = written_disk([batch(entry(1), term=1)])
    data = disk.content(segment_path())
    disk.put(segment_path(), unwritten(data, 512))

    with pytest.raises(CorruptRecord, match="first frame is missing"):
        recovered_from(disk)


def test_any_missing_segment_is_noticed_the_last_one_too() -> None:
    disk = many_segments()
    segments = [name for name in disk.names(DIRECTORY) if name.endswith(".seg")]
    assert len(segments) > 3

    for name in segments:
        lacking = copy_of(disk)
        lacking.remove(f"{DIRECTORY}/{name}")

        with pytest.raises(WrongDirectory, match=f"lacks {name}"):
            recovered_from(lacking)


def test_segments_of_others_and_under_wrong_names_are_refused() -> None:
    disk = many_segments()
    first, second = disk.content(segment_path(1)), disk.content(segment_path(2))
    other = ScriptedDisk()
    bootstrap(DIRECTORY, identity(cluster_id=OTHER_CLUSTER), segment_bytes=4096, files=other)

    for name, data, says in [
        (segment_path(1), second, "is segment 2 under the name of another segment"),
        (segment_path(2), first, "is segment 1 under the name of another segment"),
        (segment_path(1), other.content(segment_path()), f"of cluster {OTHER_CLUSTER}"),
    ]:
        mixed = copy_of(disk)
        mixed.put(name, data)

        with pytest.raises(StorageError, match=says):
            recovered_from(mixed)


def test_an_older_copy_of_a_segment_does_not_fit_the_next_one() -> None:
    early = written_disk([batch(entry(1, data=bytes(900)), term=1)], segment_bytes=4096)
    mixed = many_segments()
    mixed.put(segment_path(1), early.content(segment_path(1)))

    with pytest.raises(CorruptRecord):
        recovered_from(mixed)

    same_names = copy_of(many_segments())
    changed = written_disk(
        [batch(entry(i, data=bytes([i + 1]) * 900), term=i) for i in range(1, 12)],
        segment_bytes=4096,
    )
    same_names.put(segment_path(2), changed.content(segment_path(2)))

    with pytest.raises(CorruptRecord, match=r"does not continue wal-00000001\.seg"):
        recovered_from(same_names)


def test_a_changed_byte_in_any_segment_is_noticed() -> None:
    disk = many_segments()
    whole = recovered_from(copy_of(disk))
    for number in (1, 2, 3):
        data = disk.content(segment_path(number))
        for offset in thinned(range(0, len(data), 7)):
            changed = bytearray(data)
            changed[offset] ^= 0x55
            damaged_disk = copy_of(disk)
            damaged_disk.put(segment_path(number), bytes(changed))
            try:
                recovered = recovered_from(damaged_disk)
            except StorageError:
                continue
            assert recovered.entries == whole.entries
            assert recovered.hard_state == whole.hard_state


def test_bootstrap_leaves_a_directory_of_the_same_identity_as_it_is() -> None:
    disk = written_disk([batch(entry(1), term=1)])

    make(DIRECTORY, disk)

    assert recovered_from(disk).entries == [entry(1)]


@pytest.mark.parametrize(
    "other",
    [identity("n2"), identity(cluster_id=OTHER_CLUSTER), identity(incarnation=2)],
)
def test_bootstrap_refuses_the_directory_of_another_node(other: Identity) -> None:
    disk = written_disk([batch(entry(1), term=1)])

    with pytest.raises(WrongDirectory, match="belongs to node n1#1"):
        bootstrap(DIRECTORY, other, files=disk)


def test_bootstrap_never_makes_a_new_node_out_of_a_used_log() -> None:
    """A lost identity file must not turn a voter into one that has forgotten its vote."""
    disk = written_disk([batch(entry(1), term=1)])
    disk.remove(f"{DIRECTORY}/identity")

    with pytest.raises(WrongDirectory, match="holds a log but no identity"):
        make(DIRECTORY, disk)


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"cluster_id": "xyz"}, "cluster_id must be 32"),
        ({"cluster_id": "A" * 32}, "cluster_id must be 32"),
        ({"node_id": ""}, "node_id must be 1 to 64 bytes"),
        ({"node_id": "n" * 65}, "node_id must be 1 to 64 bytes"),
        ({"incarnation": 0}, "incarnation must be 1 or more"),
    ],
)
def test_an_identity_that_cannot_be_stored_is_refused(change: dict[str, object], says: str) -> None:
    with pytest.raises(StorageError, match=says):
        bootstrap(DIRECTORY, msgspec.structs.replace(identity(), **change), files=ScriptedDisk())


def test_os_durability_survives_a_reboot_after_a_clean_shutdown() -> None:
    disk = written_disk([])
    wal, _ = reopen(DIRECTORY, disk, durability="os")
    append(wal, batch(entry(1), term=1))

    wal.close(clean=True)
    disk.lose_cache()

    _, recovered = reopen(DIRECTORY, disk, durability="os", boot_id="boot-2")
    assert recovered.entries == [entry(1)]


@pytest.mark.parametrize("durability", ["os", "fsync"])
def test_os_durability_refuses_a_reboot_after_an_unclean_shutdown(durability: Durability) -> None:
    disk = written_disk([])
    wal, _ = reopen(DIRECTORY, disk, durability="os")
    append(wal, batch(entry(1), term=1))
    wal.close(clean=False)

    with pytest.raises(WrongDirectory, match="durability `os` when this host went down"):
        reopen(DIRECTORY, disk, durability=durability, boot_id="boot-2")


def test_os_durability_without_a_boot_id_takes_every_crash_for_a_power_failure() -> None:
    disk = written_disk([])
    for clean in (True, False):
        wal, _ = reopen(DIRECTORY, disk, durability="os", boot_id="")
        wal.close(clean=clean)

    with pytest.raises(WrongDirectory, match="no boot ID"):
        reopen(DIRECTORY, disk, durability="os", boot_id="")


@pytest.mark.parametrize("call", ["write", "sync"])
def test_os_durability_shutdown_after_a_disk_error_is_unclean(call: str) -> None:
    disk = written_disk([])
    wal, _ = reopen(DIRECTORY, disk, durability="os")
    append(wal, batch(entry(1), term=1))
    disk.fail(call, errno.EIO)

    if call == "write":
        with pytest.raises(DiskFailed):
            append(wal, batch(entry(2)))
        wal.close(clean=True)
    else:
        with pytest.raises(DiskFailed):
            wal.close(clean=True)

    with pytest.raises(WrongDirectory, match="durability `os` when this host went down"):
        reopen(DIRECTORY, disk, durability="os", boot_id="boot-2")


def test_going_from_os_to_fsync_makes_everything_durable_first() -> None:
    disk = written_disk([])
    wal, _ = reopen(DIRECTORY, disk, durability="os")
    for index in range(1, 30):
        append(wal, batch(entry(index, data=bytes(700)), term=1))
    disk.kill_process()

    wal, recovered = reopen(DIRECTORY, disk, durability="fsync")
    disk.lose_cache()

    assert len(recovered.entries) == 29
    wal, again = reopen(DIRECTORY, disk, durability="fsync", boot_id="boot-2")
    assert again.entries == recovered.entries


def test_every_changed_byte_in_the_identity_is_detected_or_harmless() -> None:
    data = encode_identity(identity())
    for offset in range(len(data)):
        for pattern in (0xFF, 0x01, 0x20):
            changed = bytearray(data)
            changed[offset] ^= pattern
            try:
                found = decode_identity(bytes(changed), "identity")
            except StorageError:
                continue
            assert found == identity(), "only the layout may differ"


def test_an_identity_cut_anywhere_is_refused() -> None:
    data = encode_identity(identity())
    for cut in range(len(data) - 2):
        with pytest.raises(CorruptRecord):
            decode_identity(data[:cut], "identity")


def test_directory_lock_error_names_the_holding_process(tmp_path: Path) -> None:
    make(str(tmp_path))
    program = (
        "import sys; from tests.raftcache.storage.builders import reopen; "
        "wal, _ = reopen(sys.argv[1]); print('open', flush=True); sys.stdin.read()"
    )
    command = [sys.executable, "-c", program, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"open\n"

        with pytest.raises(DirectoryLocked, match=f"is open in process {holder.pid}:"):
            reopen(str(tmp_path))
        with pytest.raises(DirectoryLocked):
            make(str(tmp_path))

        holder.kill()
        holder.wait()
    wal, _ = reopen(str(tmp_path))
    wal.close(clean=True)


@pytest.mark.parametrize("name", ["identity", "wal-00000001.seg"])
@pytest.mark.parametrize("put", ["symlink", "directory", "pipe"])
def test_symlink_directory_or_fifo_in_place_of_a_file_is_refused(
    tmp_path: Path, name: str, put: str
) -> None:
    make(str(tmp_path))
    path = tmp_path / name
    kept = tmp_path / "kept"
    path.rename(kept)
    if put == "symlink":
        path.symlink_to(kept)
    elif put == "directory":
        path.mkdir()
    else:
        os.mkfifo(path)

    with pytest.raises(StorageError, match=f"{name}.*plain files"):
        reopen(str(tmp_path))


def test_a_file_where_the_directory_should_be_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "n1"
    path.write_text("")

    for attempt in (make, reopen):
        with pytest.raises(StorageError):
            attempt(str(path))


@pytest.mark.parametrize("code", [errno.EACCES, errno.EROFS])
def test_permission_and_read_only_errors_are_reported_with_their_reason(code: int) -> None:
    for call, count in [("open", 2), ("create", 0), ("write", 0)]:
        disk = written_disk([])
        disk.fail(call, code, after=count)

        with pytest.raises(StorageError, match=r"Permission denied|Read-only file system"):
            reopen(DIRECTORY, disk)


def test_files_are_for_their_owner_alone(tmp_path: Path) -> None:
    directory = tmp_path / "nodes" / "n1"
    make(str(directory))
    wal, _ = reopen(str(directory))

    modes = {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}

    assert set(modes.values()) == {0o600}
    assert directory.stat().st_mode & 0o777 == 0o700
    wal.close(clean=True)


def test_the_boot_id_names_this_run_of_the_kernel() -> None:
    assert kernel_boot_id() == kernel_boot_id()
    assert kernel_boot_id() != BOOT_ID


@pytest.mark.parametrize("refusal", [errno.EINVAL, errno.EBADF, errno.EOPNOTSUPP])
def test_unsupported_directory_fsync_is_tolerated(
    refusal: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = refusal

    def refuse(_handle: int) -> None:
        raise OSError(answer, os.strerror(answer))

    monkeypatch.setattr(os, "fsync", refuse)

    OS_FILES.make_directory(str(tmp_path / "a" / "b"))
    OS_FILES.sync_directory(str(tmp_path))

    answer = errno.EIO
    with pytest.raises(OSError, match="Input/output error"):
        OS_FILES.sync_directory(str(tmp_path))


def test_parents_are_synced_up_to_the_mount_point_unless_they_are_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = []

    def sync_directory(_files: object, path: str) -> None:
        synced.append(Path(path))
        if path == str(tmp_path):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    monkeypatch.setattr(type(OS_FILES), "sync_directory", sync_directory)
    monkeypatch.setattr(os.path, "ismount", lambda path: path == tmp_path.parent)

    OS_FILES.make_directory(str(tmp_path / "a" / "b"))

    assert synced == [tmp_path / "a", tmp_path, tmp_path.parent]
