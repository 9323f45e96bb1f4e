"""Opens the data directory of a node and restores its log and state machine (§7).

Processes and simulations start here, so both handle the same cases: a directory with state, a node
that keeps its state in memory, and a node that has lost its state and joins again.
"""

from collections.abc import Callable
from contextlib import closing
from typing import NamedTuple

import msgspec

from raftcache.protocol.join import JoinAnswer
from raftcache.raft.core import SnapshotPosition
from raftcache.settings import Durability
from raftcache.storage.directory import open_directory, start_new_incarnation
from raftcache.storage.files import Files
from raftcache.storage.identity import Identity
from raftcache.storage.memory import MEMORY_DIRECTORY, MemoryFiles, lock_for_memory, take_identity
from raftcache.storage.recovery import Recovered
from raftcache.storage.restore import load_machine
from raftcache.store.machine import StateMachine

from .interfaces import OpenedState
from .snapshots.take import check_position, position_of


class DataDirectory(NamedTuple):
    """The directory of a node and its durability. ``incarnation`` is as for ``open_directory``."""

    files: Files
    directory: str
    cluster_id: str
    node_id: str
    incarnation: int | None
    durability: Durability
    segment_bytes: int
    boot_id: str


def log_start(recovered: Recovered) -> SnapshotPosition | None:
    """Return the position of the newest snapshot, which may be lost; None: the log is complete.

    If none is intact another node must send one. Its configuration is lost, too. A
    follower needs that only to know its peers, and receives it again with the snapshot.
    """
    if recovered.lacks_snapshot:
        return SnapshotPosition(*recovered.base, recovered.identity.configuration, is_lost=True)
    if recovered.snapshot is None:
        return None
    meta = recovered.snapshot.meta
    return SnapshotPosition(*position_of(meta), meta.configuration)


def restore_store(
    opened: OpenedState, on_restored: Callable[[float], None] = lambda _: None
) -> StateMachine:
    """Return the state machine, restored from the newest snapshot if there is one.

    ``on_restored`` is called often, with the share of the snapshot that is restored.

    Raises:
        StorageError: the snapshot can't be read.
    """
    stored = opened.recovered.snapshot
    if stored is None:
        return StateMachine()
    with closing(opened.catalog.open(position_of(stored.meta))) as reader:
        return check_position(load_machine(reader, on_restored, trusts_digests=True), stored)


def open_data_directory(home: DataDirectory) -> OpenedState:
    """Open the directory.

    Raises:
        StateLost: there is no usable state. The node may join again.
        StorageError: see ``open_directory``.
    """
    if home.durability == "memory":
        identity, lock = take_identity(
            home.directory, cluster_id=home.cluster_id, node_id=home.node_id, files=home.files
        )
        return _in_memory(identity, lock)
    wal, recovered = open_directory(**home._asdict(), may_lack_snapshot=True)
    return OpenedState(recovered, wal, 0, home.files, home.directory)


def start_incarnation(home: DataDirectory, granted: JoinAnswer) -> OpenedState:
    """Start with the incarnation that a node received when it joined.

    The first step writes only the identity. A process that is killed before the end can therefore
    continue, and never uses files of an earlier incarnation.

    Raises:
        StorageError: see ``start_new_incarnation``.
    """
    identity = msgspec.structs.replace(identity_of(home, granted), state="none")
    if home.durability == "memory":
        lock = lock_for_memory(
            home.directory, cluster_id=home.cluster_id, node_id=home.node_id, files=home.files
        )
        return _in_memory(identity, lock)
    start_new_incarnation(home.directory, identity, files=home.files)
    return open_data_directory(home._replace(incarnation=granted.incarnation))


def identity_of(home: DataDirectory, granted: JoinAnswer) -> Identity:
    """Return the identity of a node that has joined or created its cluster."""
    assert granted.configuration is not None, "a new member receives the configuration"
    return Identity(
        cluster_id=home.cluster_id,
        node_id=home.node_id,
        incarnation=granted.incarnation,
        configuration=granted.configuration,
        configuration_index=granted.index,
        durability=home.durability,
    )


def _in_memory(identity: Identity, lock: int) -> OpenedState:
    return OpenedState(Recovered(identity), None, lock, MemoryFiles(), MEMORY_DIRECTORY)
