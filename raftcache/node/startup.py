"""Opens the data directory of a node and restores its log and state machine (§7).

Processes and simulations start here, so both handle the same cases: a directory with state, a node
that keeps its state in memory, and a node that has lost its state and joins again.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from ..protocol.join import JoinAnswer
from ..raft.configuration import Configuration
from ..raft.core import SnapshotPosition
from ..raft.types import Entry, HardState, Index
from ..settings import Durability
from ..storage.directory import open_directory, start_new_incarnation
from ..storage.files import Files
from ..storage.identity import Identity
from ..storage.memory import MEMORY_DIRECTORY, MemoryFiles, lock_for_memory, take_identity
from ..storage.recovery import Recovered
from ..storage.snapshot_catalog import SnapshotCatalog
from ..storage.snapshot_file import StoredSnapshot
from ..storage.wal import Wal
from ..store.machine import StateMachine
from ..store.snapshots.reader import Restorer
from .snapshots.setup import JobRunner, SnapshotSetup, SnapshotSizes
from .snapshots.take import check_position, position_of


class RecoveredState(NamedTuple):
    """What a node had on disk when it started."""

    configuration: Configuration
    """The configuration at the start of the log. Later ones are in ``entries``."""
    hard_state: HardState
    entries: Sequence[Entry]
    """The log after the newest snapshot, if there is one."""
    snapshots: SnapshotSetup
    """Where snapshots are stored, and when they are taken."""
    store: StateMachine
    """The state machine, restored from the newest snapshot."""
    position: SnapshotPosition | None
    """Where the log begins; None: at the first entry."""
    configuration_index: Index
    """The index of ``configuration`` in the log; 0: the cluster started with it."""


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


class OpenedState(NamedTuple):
    """The state of a node, locked for this process."""

    recovered: Recovered
    wal: Wal | None
    """The log on disk; None: there is none, and ``lock`` must be closed at the end."""
    lock: int
    files: Files
    """Where snapshots are stored."""
    directory: str

    @property
    def incarnation(self) -> int:
        """The incarnation of this node."""
        return self.recovered.identity.incarnation


def restore_state(
    opened: OpenedState,
    *,
    runner: JobRunner,
    log_bytes: int,
    kept: int,
    sizes: SnapshotSizes = SnapshotSizes(),  # noqa: B008 - immutable
    release_memory: Callable[[], None] | None = None,
    wall_clock: Callable[[], float] | None = None,
    on_restored: Callable[[float], None] = lambda _: None,
) -> RecoveredState:
    """Return the contents of an open directory, with the state machine restored from its snapshot.

    ``on_restored`` is called often, with the share of the snapshot that is restored. The other
    arguments are explained in ``SnapshotSetup``.

    Raises:
        StorageError: the snapshot can't be read.
    """
    recovered, identity = opened.recovered, opened.recovered.identity
    catalog = SnapshotCatalog(opened.files, opened.directory, identity.cluster_id)
    setup = SnapshotSetup(
        files=opened.files,
        directory=opened.directory,
        cluster_id=identity.cluster_id,
        catalog=catalog,
        runner=runner,
        newest=recovered.snapshot,
        stored_bytes=catalog.sizes(),
        segment_bytes=opened.wal.segment_bytes if opened.wal is not None else 0,
        log_bytes=log_bytes,
        # In memory each snapshot needs as much space as on disk: one is enough.
        kept=kept if opened.wal is not None else 1,
        sizes=sizes,
        release_memory=release_memory,
        wall_clock=wall_clock,
    )
    return RecoveredState(
        configuration=identity.configuration,
        hard_state=recovered.hard_state,
        entries=recovered.entries,
        snapshots=setup,
        store=_restored(catalog, recovered.snapshot, on_restored),
        position=_position(recovered),
        configuration_index=identity.configuration_index,
    )


def _position(recovered: Recovered) -> SnapshotPosition | None:
    """Return the position of the newest snapshot, which may be lost.

    If none is intact another node must send one. Its configuration is lost, too. A
    follower needs that only to know its peers, and receives it again with the snapshot.
    """
    if recovered.lacks_snapshot:
        return SnapshotPosition(*recovered.base, recovered.identity.configuration, is_lost=True)
    if recovered.snapshot is None:
        return None
    meta = recovered.snapshot.meta
    return SnapshotPosition(*position_of(meta), meta.configuration)


def _restored(
    catalog: SnapshotCatalog, stored: StoredSnapshot | None, on_restored: Callable[[float], None]
) -> StateMachine:
    if stored is None:
        return StateMachine()
    restorer = Restorer(trusts_digests=True)
    reader = catalog.open(position_of(stored.meta))
    restored_bytes = 0
    try:
        for piece in reader.slices():
            restorer.feed(piece)
            restored_bytes += len(piece)
            on_restored(restored_bytes / stored.size_bytes)
    finally:
        reader.close()
    return check_position(StateMachine.resume(*restorer.finish()), stored)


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
    assert granted.configuration is not None, (
        "a node that is granted membership receives the configuration"
    )
    identity = Identity(
        cluster_id=home.cluster_id,
        node_id=home.node_id,
        incarnation=granted.incarnation,
        configuration=granted.configuration,
        configuration_index=granted.index,
        durability=home.durability,
        state="none",
    )
    if home.durability == "memory":
        lock = lock_for_memory(
            home.directory, cluster_id=home.cluster_id, node_id=home.node_id, files=home.files
        )
        return _in_memory(identity, lock)
    start_new_incarnation(home.directory, identity, files=home.files)
    return open_data_directory(home._replace(incarnation=granted.incarnation))


def _in_memory(identity: Identity, lock: int) -> OpenedState:
    return OpenedState(Recovered(identity), None, lock, MemoryFiles(), MEMORY_DIRECTORY)
