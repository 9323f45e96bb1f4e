"""A node that may have lost its state never resumes its old incarnation."""

from typing import Final

import msgspec
import pytest

from raftcache.errors import DirectoryLocked, StateLost, StorageError, WrongDirectory
from raftcache.raft.types import HardState
from raftcache.storage.directory import bootstrap, open_directory, start_new_incarnation
from raftcache.storage.identity import Identity, read_identity
from raftcache.storage.memory import MemoryFiles, lock_for_memory, take_identity
from raftcache.storage.wal import WalBatch
from tests.support.disks import PowerCut, ScriptedDisk

from .builders import (
    CLUSTER_ID,
    DIRECTORY,
    SEGMENT_BYTES,
    entry,
    identity,
    written_disk,
)
from .snapshots import take

OWNER: Final = {"cluster_id": CLUSTER_ID, "node_id": "n1"}


def joined(incarnation: int = 7) -> Identity:
    """Return the identity of a node that has joined."""
    return msgspec.structs.replace(
        identity(), incarnation=incarnation, configuration_index=40, state="none"
    )


def open_any(disk: ScriptedDisk) -> tuple[int, HardState, int]:
    """Open a directory whatever its incarnation; return that, term and vote, and the log's end."""
    wal, recovered = open_directory(
        DIRECTORY,
        cluster_id=CLUSTER_ID,
        node_id="n1",
        incarnation=None,
        durability="fsync",
        segment_bytes=SEGMENT_BYTES,
        files=disk,
        boot_id="",
    )
    wal.close(clean=True)
    return recovered.identity.incarnation, recovered.hard_state, len(recovered.entries)


def test_new_incarnation_discards_all_earlier_state() -> None:
    disk = written_disk([WalBatch(HardState(5, "n2#1"), [entry(1, term=5)])])
    take(disk, 1, term=5)

    start_new_incarnation(DIRECTORY, joined(), files=disk)

    assert open_any(disk) == (7, HardState(), 0)
    assert disk.names(DIRECTORY) == ["identity", "lock", "wal-00000001.seg"]
    found = read_identity(disk, DIRECTORY)
    assert (found.state, found.configuration_index) == ("kept", 40)


def test_starting_a_new_incarnation_is_atomic_under_power_cuts() -> None:
    change = 0
    outcomes = set()
    while True:
        change += 1
        disk = written_disk([WalBatch(HardState(5, "n2#1"), [entry(1, term=5)])])
        disk.interrupt_at = change
        try:
            start_new_incarnation(DIRECTORY, joined(), files=disk)
            open_any(disk)
        except PowerCut:
            disk.lose_cache()
        else:
            break
        found = open_any(disk)
        assert found in {(1, HardState(5, "n2#1"), 1), (7, HardState(), 0)}
        outcomes.add(found[0])
    assert outcomes == {1, 7}
    assert change > 10


def test_new_incarnation_refuses_the_directory_of_another_node() -> None:
    disk = written_disk([])
    other = msgspec.structs.replace(joined(), node_id="n2")

    with pytest.raises(WrongDirectory, match="belongs to node n1#1"):
        start_new_incarnation(DIRECTORY, other, files=disk)


def test_log_without_an_identity_is_refused_and_not_treated_as_lost_state() -> None:
    disk = written_disk([])
    disk.remove(f"{DIRECTORY}/identity")

    with pytest.raises(WrongDirectory, match="holds a log but no identity") as refused:
        open_any(disk)
    assert not isinstance(refused.value, StateLost)


def test_in_memory_identity_can_be_used_only_once() -> None:
    disk = ScriptedDisk()
    bootstrap(DIRECTORY, in_memory(), files=disk)
    assert disk.names(DIRECTORY) == ["identity", "lock"]

    taken, _ = take_identity(DIRECTORY, **OWNER, files=disk)
    disk.lose_cache()

    assert taken.incarnation == 1
    with pytest.raises(StateLost, match="whose state was in memory"):
        take_identity(DIRECTORY, **OWNER, files=disk)
    with pytest.raises(StateLost, match="whose state was in memory"):
        open_any(disk)


def test_repeated_bootstrap_does_not_revive_an_in_memory_identity() -> None:
    disk = ScriptedDisk()
    bootstrap(DIRECTORY, in_memory(), files=disk)
    take_identity(DIRECTORY, **OWNER, files=disk)
    disk.kill_process()

    bootstrap(DIRECTORY, in_memory(), files=disk)

    with pytest.raises(StateLost):
        take_identity(DIRECTORY, **OWNER, files=disk)


def test_memory_durability_refuses_a_directory_with_a_log() -> None:
    with pytest.raises(StorageError, match="under `memory` it would be forgotten"):
        take_identity(DIRECTORY, **OWNER, files=written_disk([]))


def test_directory_is_locked_under_memory_durability() -> None:
    disk = ScriptedDisk()
    lock_for_memory(DIRECTORY, **OWNER, files=disk)

    with pytest.raises(DirectoryLocked):
        lock_for_memory(DIRECTORY, **OWNER, files=disk)


def test_memory_files_support_write_rename_and_remove() -> None:
    files = MemoryFiles()
    handle = files.create("/m/a")
    files.write(handle, b"world", 6)
    files.write(handle, b"hello", 0)
    files.rename("/m/a", "/m/b")
    files.remove("/m/b")

    assert files.names("/m") == []
    assert files.read(handle, 100, 0) == b"hello\0world"
    assert files.size(handle) == 11
    files.close(handle)
    with pytest.raises(FileNotFoundError):
        files.open("/m/b", write=False)


def in_memory() -> Identity:
    return msgspec.structs.replace(identity(), durability="memory")
