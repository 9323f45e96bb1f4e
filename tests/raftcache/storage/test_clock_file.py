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
