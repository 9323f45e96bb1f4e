"""Creates a node's directory at the first start of a cluster, and opens it at every start.

:func:`open_directory` changes nothing before it has locked the directory and checked that it is
complete and belongs to the node. A node whose state is missing, incomplete or of another node never
votes.
"""

import contextlib
import errno
import os
from collections.abc import Iterator
from typing import Final

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.errors import (
    CorruptRecord,
    DirectoryLocked,
    DiskFailed,
    StateLost,
    StorageError,
    WrongDirectory,
)
from raftcache.raft.types import HardState
from raftcache.settings import DEFAULTS, Durability

from .files import (
    DISK_FULL,
    OS_FILES,
    Files,
    closed_on_error,
    file_sizes,
    is_same_file,
    join,
    read_file,
    sync_file,
)
from .identity import IDENTITY_NAME, Identity, check_identity, read_identity, write_identity
from .recovery import Recovered, Recovery
from .snapshot_export import Seed, write_snapshot
from .snapshot_file import snapshot_name, snapshot_position
from .wal import Wal, WalBatch, encode_batches
from .wal_format import (
    SECTOR_BYTES,
    SEGMENT_BYTES_MIN,
    NextSegment,
    SegmentHeader,
    decode_segment_header,
    encode_first_frame,
    segment_name,
    segment_number,
    written_end,
)


def no_identity(files: Files, directory: str) -> WrongDirectory:
    """Return the error for a directory without an identity: nothing is there, or too much."""
    try:
        names = files.names(directory)
    except FileNotFoundError:
        names = []
    if any(segment_number(name) or snapshot_position(name) for name in names):
        return _lost_identity(directory)
    return StateLost(
        f"{directory} holds no state of a node: {IDENTITY_NAME} is missing. A node that is new, or "
        f"has lost its state, must join as a new member. If it can't, put the directory back, or "
        f"look for data that is left with `{PROGRAM} recover`"
    )


def _lost_identity(directory: str) -> WrongDirectory:
    return WrongDirectory(
        f"{directory} holds a log but no identity: it was in use once, and {IDENTITY_NAME} is "
        f"gone. Put that file back, or remove the directory if you don't need its data"
    )


def refuse_lost_state(directory: str, identity: Identity, boot_id: str) -> None:
    """Refuse a state that was in memory, or that the kernel may not have written before a crash.

    Raises:
        StateLost: the state is lost, or may be.
    """
    if identity.state == "lost":
        raise lost_memory_state(directory, identity)
    is_same_boot = boot_id != "" and identity.boot_id == boot_id
    if identity.durability == "os" and not identity.clean and not is_same_boot:
        event = "went down" if boot_id else "may have gone down (the kernel tells no boot ID)"
        raise StateLost(
            f"{directory} was in use under durability `os` when this host {event}: its last "
            f"writes, votes among them, may be lost, and this node must not vote without them. "
            f"Durability `fsync` does not have this weakness"
        )


def lost_memory_state(directory: str, identity: Identity) -> StateLost:
    """Return the error for a node whose state was in memory."""
    return StateLost(
        f"{directory} belongs to {identity.node_id}#{identity.incarnation}, whose state was in "
        f"memory (durability `memory`) and ended with its process: the node must join again"
    )


LOCK_NAME: Final = "lock"

_DISK_ERRORS: Final = (errno.EIO, errno.ENOSPC, errno.EDQUOT)


def bootstrap(
    directory: str,
    identity: Identity,
    *,
    segment_bytes: int = DEFAULTS.segment_bytes,
    files: Files = OS_FILES,
    seed: Seed | None = None,
) -> None:
    """Make a node's directory, for the first start of its cluster; the identity comes last.

    Interrupted at any point and called again with the same arguments, it completes the work. A
    directory that has this identity already is left as it is.

    Under durability ``memory`` that is all: an identity that may be used once.

    With a ``seed`` the cluster begins with what that snapshot holds, at its revision; all nodes
    must get the same seed.

    Raises:
        WrongDirectory: the directory belongs to another node, or holds a log without an identity.
        DirectoryLocked: a node has it open.
        StorageError: the identity can't be stored.
        CorruptRecord: the seed is damaged.
        DiskFailed, SnapshotFailed: the file system refused.
    """
    check_identity(identity)
    with usable(directory), _locked(files, directory):
        found = read_identity(files, directory)
        if found is not None:
            if _without_state(found) != _without_state(identity):
                raise _belongs_to_another(directory, found, identity.cluster_id, identity.node_id)
            return
        _refuse_used_log(files, directory, seed)
        if identity.durability == "memory":
            if seed is not None:
                raise StorageError(
                    "durability `memory` keeps nothing on disk, and so can't begin with a "
                    "snapshot: use `fsync` or `os`, or begin empty and write the data"
                )
            identity = msgspec.structs.replace(identity, state="none")
        else:
            begin = WalBatch(HardState(), [])
            if seed is not None:
                begin = _write_seed(files, directory, identity, seed)
            _make_first_segment(files, directory, identity, begin, _rounded(segment_bytes))
        write_identity(files, directory, identity)


def start_new_incarnation(directory: str, identity: Identity, *, files: Files = OS_FILES) -> None:
    """Prepare a directory for a new incarnation of its node, which has just joined.

    The files of a former incarnation are removed when the directory is opened.

    Raises:
        WrongDirectory, DirectoryLocked, StorageError, DiskFailed: as for :func:`bootstrap`.
    """
    assert identity.state == "none", "it has not begun yet"
    check_identity(identity)
    with usable(directory), _locked(files, directory):
        found = read_identity(files, directory)
        wanted = (identity.cluster_id, identity.node_id)
        if found is not None and (found.cluster_id, found.node_id) != wanted:
            raise _belongs_to_another(directory, found, *wanted)
        write_identity(files, directory, identity)


def open_directory(  # noqa: PLR0913 - each describes the node
    directory: str,
    *,
    cluster_id: str,
    node_id: str,
    incarnation: int | None,
    durability: Durability,
    segment_bytes: int = DEFAULTS.segment_bytes,
    files: Files = OS_FILES,
    boot_id: str,
    may_lack_snapshot: bool = False,
) -> tuple[Wal, Recovered]:
    """Open a node's directory: lock it, check it, and read snapshot and log.

    ``incarnation`` must be that of the directory; None: any.
    ``boot_id`` is the kernel's (:func:`raftcache.common.system.host.kernel_boot_id`). With
    ``may_lack_snapshot``, a directory whose snapshots are all damaged is opened too; its node must
    check :attr:`Recovered.lacks_snapshot`.

    Raises:
        StateLost: the directory was never made, or may lack what its node has promised.
        WrongDirectory: the directory belongs to another node, or is incomplete.
        DirectoryLocked: another process has it open; names it.
        CorruptRecord: a file is damaged.
        StorageError: the durability is not available.
        DiskFailed: the file system refused.
    """
    assert durability != "memory", "with `memory` there is no log to open"
    with usable(directory):
        # Check first: not even a lock file is written to the directory of another node.
        check_owner(files, directory, cluster_id, node_id, incarnation)
        lock = lock_directory(files, directory)
        with closed_on_error(files, lock):
            identity = check_owner(files, directory, cluster_id, node_id, incarnation)
            refuse_lost_state(directory, identity, boot_id)
            if identity.state == "none":
                identity = _begin(files, directory, identity, _rounded(segment_bytes))
            recovery = Recovery(files, directory, identity, may_lack_snapshot=may_lack_snapshot)
            at, recovered, restart = recovery.run()
            opened = msgspec.structs.replace(
                identity,
                durability=durability,
                boot_id=boot_id if durability == "os" else identity.boot_id,
                clean=durability == "fsync",
            )
            with closed_on_error(files, at.handle):
                if opened != identity:
                    write_identity(files, directory, opened)
                wal = Wal(
                    files,
                    directory,
                    at,
                    segment_bytes=_rounded(segment_bytes),
                    synced=durability == "fsync",
                    locked=_LockedDirectory(files, directory, opened, lock),
                )
    if restart is not None:
        _write_first(wal, restart)
    return wal, recovered


class _LockedDirectory:
    """Implements ``wal.LockedDirectory``."""

    def __init__(self, files: Files, directory: str, identity: Identity, lock: int) -> None:
        self._files = files
        self._directory = directory
        self._identity = identity
        self._lock = lock
        self._lock_path = join(directory, LOCK_NAME)
        self._identity_path = join(directory, IDENTITY_NAME)
        self._identity_file = files.status(self._identity_path)
        self._touched_ns = self._identity_file and self._identity_file.touched_ns

    def was_touched(self) -> bool:
        found = self._files.status(self._identity_path)
        before, self._touched_ns = self._touched_ns, found and found.touched_ns
        return self._touched_ns != before

    def lost_files(self) -> list[str]:
        lost = [] if is_same_file(self._files, self._lock, self._lock_path) else [self._lock_path]
        return lost if self._has_identity() else [*lost, self._identity_path]

    def _has_identity(self) -> bool:
        """Return whether the identity is still the same file, with the same content."""
        found, known = self._files.status(self._identity_path), self._identity_file
        if found and known and found != known and found.inode == known.inode:
            with contextlib.suppress(OSError, StorageError):
                if read_identity(self._files, self._directory) == self._identity:
                    sync_file(self._files, self._identity_path)
                    self._identity_file = found
        return found == self._identity_file

    def reclaim(self, *, may_create: bool) -> None:
        files, directory, own = self._files, self._directory, self._identity
        lost = self.lost_files()
        found = None
        if files.status(self._identity_path) is not None:
            with contextlib.suppress(CorruptRecord):
                found = check_owner(files, directory, own.cluster_id, own.node_id, own.incarnation)
        if found is None and not may_create:
            raise StateLost(f"{directory} is missing, or has no identity")
        if not lost:
            return
        files.make_directory(directory)
        if self._lock_path in lost:
            former, self._lock = self._lock, lock_directory(files, directory)
            files.close(former)
        for name in file_sizes(files, directory):  # Programs that copy files do not sync them.
            sync_file(files, join(directory, name))
        if found != own:
            write_identity(files, directory, own)
        self._identity_file = files.status(self._identity_path)

    def release(self, *, clean: bool) -> None:
        try:
            if clean and self._identity.durability == "os":
                closed = msgspec.structs.replace(self._identity, clean=True)
                write_identity(self._files, self._directory, closed)
        except OSError as error:
            # Not noted, a clean end counts as a kill: that matters only if the host restarts.
            if error.errno not in DISK_FULL:
                raise _unusable(self._directory, error) from error
        finally:
            self._files.close(self._lock)


def _write_first(wal: Wal, batch: WalBatch) -> None:
    """Make durable where the log restarts, before an entry can follow there."""
    try:
        wal.write([batch])
        wal.sync()
    except DiskFailed:
        wal.close(clean=False)
        raise


def _begin(files: Files, directory: str, identity: Identity, size: int) -> Identity:
    """Begin the log of an incarnation that has none yet; interrupted, it is begun again."""
    for name in files.names(directory):
        if name not in (IDENTITY_NAME, LOCK_NAME, "lost+found"):  # It may be a volume.
            files.remove(join(directory, name))
    _make_first_segment(files, directory, identity, WalBatch(HardState(), []), size)
    files.sync_directory(directory)
    begun = msgspec.structs.replace(identity, state="kept")
    write_identity(files, directory, begun)
    return begun


def check_owner(
    files: Files, directory: str, cluster_id: str, node_id: str, incarnation: int | None
) -> Identity:
    """Return the identity, if it is that of this node.

    Raises:
        StateLost: there is no identity.
        WrongDirectory: the identity belongs to another node.
    """
    try:
        identity = read_identity(files, directory)
    except NotADirectoryError as error:
        raise WrongDirectory(f"{directory} is not a directory") from error
    if identity is None:
        raise no_identity(files, directory)
    if (identity.cluster_id, identity.node_id) != (cluster_id, node_id):
        raise _belongs_to_another(directory, identity, cluster_id, node_id)
    if incarnation not in (None, identity.incarnation):
        raise WrongDirectory(
            f"{directory} belongs to {node_id}#{identity.incarnation}, and {node_id}#{incarnation}"
            " was asked to open it: an incarnation never takes over the state of another"
        )
    return identity


def _refuse_used_log(files: Files, directory: str, seed: Seed | None) -> None:
    """Refuse to bootstrap over anything but the beginnings of an earlier bootstrap."""
    snapshots = {name for name in files.names(directory) if snapshot_position(name)}
    if seed is not None:
        last = seed.meta.last_included_index, seed.meta.last_included_term
        snapshots.discard(snapshot_name(*last))
    if snapshots or _has_used_log(files, directory):
        raise _lost_identity(directory)


def has_unfinished_seed(files: Files, directory: str) -> bool:
    """Return whether :func:`bootstrap` was interrupted after it had written its seed."""
    try:
        names = files.names(directory)
    except FileNotFoundError:
        return False
    snapshots = [name for name in names if snapshot_position(name)]
    if IDENTITY_NAME in names or len(snapshots) != 1:
        return False
    return not _has_used_log(files, directory)


def _has_used_log(files: Files, directory: str) -> bool:
    """Return whether there is more than a first segment with its one frame from bootstrap."""
    segments = {name for name in files.names(directory) if segment_number(name)}
    first = segment_name(1)
    if segments == {first}:
        return _has_more_frames(files, join(directory, first))
    return bool(segments)


def _has_more_frames(files: Files, path: str) -> bool:
    data = read_file(files, path, bytes_max=2**31)
    try:
        header = decode_segment_header(data[:SECTOR_BYTES], path)
    except StorageError:  # A segment is complete before it gets its name.
        return True
    return len(data) != header.size or written_end(data, header.fill) > 2 * SECTOR_BYTES


def _write_seed(files: Files, directory: str, identity: Identity, seed: Seed) -> WalBatch:
    """Write a snapshot into a new node's directory: its cluster begins with this data.

    It keeps its log position, but gets the configuration of the new cluster.

    Returns:
        A log's first batch that makes it nothing without this snapshot.
    """
    meta = msgspec.structs.replace(seed.meta, configuration=identity.configuration)
    write_snapshot(files, directory, identity.cluster_id, meta, seed.slices())
    position = (meta.last_included_index, meta.last_included_term)
    return WalBatch(HardState(meta.last_included_term), [], position)


def _make_first_segment(
    files: Files, directory: str, identity: Identity, begin: WalBatch, size: int
) -> None:
    """Make segment 1 with one frame, so that a log without any frame is known to be damaged."""
    header = SegmentHeader(
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        incarnation=identity.incarnation,
        segment=1,
        first_frame=1,
        chain=0,
        size=size,
    )
    frame, _ = encode_first_frame(header, encode_batches([begin]))
    segment = NextSegment(files, directory, segment=1, size=size)
    try:
        handle = segment.publish(header, frame)
    except OSError:
        segment.discard()
        raise
    files.close(handle)


def lock_directory(files: Files, directory: str) -> int:
    """Lock a directory for this process; the lock ends with the handle.

    Raises:
        DirectoryLocked: another process has it.
    """
    path = join(directory, LOCK_NAME)
    try:
        return files.lock(path, str(os.getpid()))
    except BlockingIOError as error:
        owner = read_file(files, path, bytes_max=32).decode(errors="replace").strip()
        raise DirectoryLocked(
            f"{directory} is open in process {owner or 'unknown'}: a directory serves one node "
            f"process. Stop that process first"
        ) from error


def _without_state(identity: Identity) -> Identity:
    """Return the part of an identity that never changes."""
    return msgspec.structs.replace(
        identity, durability="fsync", boot_id="", clean=True, state="kept"
    )


def _belongs_to_another(
    directory: str, found: Identity, cluster_id: str, node_id: str
) -> WrongDirectory:
    return WrongDirectory(
        f"{directory} belongs to node {found.node_id}#{found.incarnation} of cluster "
        f"{found.cluster_id}, and can't serve node {node_id} of cluster {cluster_id}: check the "
        f"directory in the settings, or put the directories back where they belong"
    )


def _rounded(segment_bytes: int) -> int:
    """Return a size that consists of whole sectors."""
    return max(SEGMENT_BYTES_MIN, -(-segment_bytes // SECTOR_BYTES) * SECTOR_BYTES)


@contextlib.contextmanager
def usable(directory: str) -> Iterator[None]:
    """Explain the errors of the file system.

    Raises:
        DiskFailed, StorageError: the file system refused.
    """
    try:
        yield
    except OSError as error:
        raise _unusable(directory, error) from error


@contextlib.contextmanager
def _locked(files: Files, directory: str) -> Iterator[None]:
    """Create the directory if it is missing, and lock it."""
    files.make_directory(directory)
    lock = lock_directory(files, directory)
    try:
        yield
    finally:
        files.close(lock)


def _unusable(directory: str, error: OSError) -> StorageError:
    reason = error.strerror or str(error)
    message = f"{error.filename or directory}: {reason}"
    if error.errno in _DISK_ERRORS:
        return DiskFailed(f"{message}. Look at the disk (space, kernel log), then start again")
    return StorageError(
        f"{message}. A node's directory holds plain files that belong to the user who runs the "
        f"node, on a file system that can be written to: correct that, then start again"
    )
