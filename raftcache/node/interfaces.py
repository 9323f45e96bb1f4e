"""Interfaces between a server and what runs it: a process or a simulation."""

from collections.abc import Callable, Container
from typing import NamedTuple, Protocol

import msgspec

from raftcache.raft.types import Index, ServerId
from raftcache.storage.files import Files
from raftcache.storage.recovery import Recovered
from raftcache.storage.snapshot_catalog import SnapshotCatalog
from raftcache.storage.wal import Wal, WalBatch

from .messages.outbox import Outgoing

CLIENT_SOCKET = 0
ADMIN_SOCKET = 1


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What never changes about a node."""

    cluster: str
    cluster_id: str
    node_id: str
    incarnation: int
    durability: str
    build: str
    pid: int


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
    def catalog(self) -> SnapshotCatalog:
        """The stored snapshots."""
        return SnapshotCatalog(self.files, self.directory, self.recovered.identity.cluster_id)


class Effects(msgspec.Struct, gc=False):
    """What the loop has to send after a turn."""

    replies: list[tuple[int, list[bytes], bytes]]
    """Socket (:data:`CLIENT_SOCKET` or :data:`ADMIN_SOCKET`), envelope and reply."""
    peer_frames: list[Outgoing]
    endpoints: dict[ServerId, str] | None = None
    """The endpoints to connect to, by peer; None: unchanged."""
    wants_disk: bool = True
    """Whether to wake the loop when the next write is durable, because something waits for it."""
    is_crowded: bool = False
    """Whether many requests wait for a majority, so that new ones may gather for a moment."""
    non_members: Container[ServerId] = ()
    """The removed and the unknown nodes in ``endpoints``, which are not expected to run."""


class Storage(Protocol):
    """Writes the log: a queue of batches (:class:`raftcache.storage.wal_writer.WalWriter`)."""

    @property
    def persisted(self) -> int:
        """The highest ticket that is durable. Tickets count from 1."""

    @property
    def has_room(self) -> bool:
        """False when the disk is almost full: only votes and no-op entries are written then."""

    @property
    def is_detached(self) -> bool:
        """Whether the log is not at its path, so that ``persisted`` promises nothing."""

    @property
    def size_bytes(self) -> int:
        """The size of the log on disk."""

    @property
    def queued_bytes(self) -> int:
        """The size of the entries that were submitted and are not durable yet."""

    @property
    def free_bytes(self) -> int:
        """How much the file system had left a moment ago."""

    @property
    def ms_since_sync(self) -> float:
        """How long ago any sync of the log ended. A write to a new segment waits for several."""

    @property
    def is_releasing(self) -> bool:
        """Whether a :meth:`release` is not complete yet."""

    def release(self, index: Index) -> None:
        """Free the log up to ``index``, which snapshots replace."""

    def submit(self, batch: WalBatch) -> int:
        """Queue a batch without waiting; return its ticket."""

    def run(self, job: Callable[[], None]) -> None:
        """Run a job that uses the log, after the submitted batches; then wake the loop."""
