"""The file that relates the cluster time to the clocks of a host."""

import errno

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.world.host import member_at
from raftcache.raft.configuration import bootstrap_configuration
from raftcache.storage.clock_file import CLOCK_NAME, ClockFile, ClockRecord
from raftcache.storage.files import OS_FILES, OsFiles
from raftcache.storage.identity import Identity, write_identity

OWNER = Identity(
    cluster_id="ab" * 16,
    node_id="n1",
    incarnation=1,
    configuration=bootstrap_configuration((member_at(1),)),
)
RECORD = ClockRecord("first boot", -5_000, 1_800_000_000_000, 250)


@pytest.fixture
def file(tmp_path):
    write_identity(OS_FILES, str(tmp_path), OWNER)
    written = ClockFile(OS_FILES, str(tmp_path), OWNER)
    assert written.read() is None
    assert written.write(RECORD)
    return written


def test_a_shorter_record_replaces_a_longer_record(file):
    assert file.read() == RECORD
    assert file.write(ClockRecord("", 0, 0, 0))
    assert file.read() == ClockRecord("", 0, 0, 0)


@pytest.mark.parametrize(
    "other", [{"cluster_id": "cd" * 16}, {"node_id": "n2"}, {"incarnation": 2}]
)
def test_the_file_of_another_node_is_neither_read_nor_replaced(file, tmp_path, other):
    stranger = ClockFile(OS_FILES, str(tmp_path), replace(OWNER, **other))

    assert stranger.read() is None
    assert not stranger.write(ClockRecord("", 0, 0, 0))
    assert file.read() == RECORD


def test_a_damaged_file_is_ignored_and_replaced(file, tmp_path):
    path = tmp_path / CLOCK_NAME
    data = path.read_bytes()
    for offset in range(0, len(data), 7):
        flipped = data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :]
        for damaged in (flipped, data[:offset]):
            path.write_bytes(damaged)
            assert file.read() is None

    assert file.write(RECORD)
    assert file.read() == RECORD


def test_a_failed_write_leaves_no_outdated_record(file, tmp_path):
    class FailingFiles(OsFiles):
        def write(self, *_arguments):
            raise OSError(errno.ENOSPC, "No space left on device")

    assert not ClockFile(FailingFiles(), str(tmp_path), OWNER).write(
        replace(RECORD, stopped_ms=900)
    )
    assert file.read() is None


@pytest.mark.parametrize(
    ("boot_id", "since_boot_ms", "real_ms"), [("same", 9, 5), ("same", 2, 2), ("other", 2, 5)]
)
def test_the_time_since_boot_can_only_shorten_a_stop(boot_id, since_boot_ms, real_ms):
    assert ClockRecord("same", 0, 100, 0).real_ms(boot_id, since_boot_ms, 105) == real_ms
