"""Storage for durability ``memory``, which keeps nothing on disk.

An incarnation ends with its process. The identity file says so before the process sends its first
message, so after a restart the node must join again and never votes as its former incarnation. The
consensus core has the log in memory already. Snapshots are files in memory.
"""

import errno
import os
from collections.abc import Callable

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.errors import StorageError
from raftcache.raft.types import Index

from .directory import check_owner, lock_directory, lost_memory_state, usable
from .files import OS_FILES, UNLIMITED_BYTES, Files, FileStatus, closed_on_error
from .identity import Identity, read_identity, write_identity
from .wal import WalBatch

MEMORY_DIRECTORY = "/memory"
"""Where snapshots are in :class:`MemoryFiles`."""


def take_identity(
    directory: str, *, cluster_id: str, node_id: str, files: Files = OS_FILES
) -> tuple[Identity, int]:
    """Mark the identity of a new directory as used; return it, and the directory's lock.

    Raises:
        StateLost: the identity has been used, or never was made; the node must join.
        WrongDirectory: the directory belongs to another node, or holds a log that would be
            forgotten.
        DirectoryLocked, DiskFailed, StorageError: the directory can't be used.
    """
    with usable(directory):
        check_owner(files, directory, cluster_id, node_id, None)
        lock = lock_directory(files, directory)
        with closed_on_error(files, lock):
            identity = check_owner(files, directory, cluster_id, node_id, None)
            if identity.state == "kept":
                raise StorageError(
                    f"{directory} holds a log, written under durability `{identity.durability}`:"
                    " under `memory` it would be forgotten. Continue with"
                    f" `{identity.durability}`, or begin an empty cluster with `{PROGRAM} up"
                    " --wipe`"
                )
            if identity.state == "lost":
                raise lost_memory_state(directory, identity)
            used = msgspec.structs.replace(identity, state="lost", durability="memory")
            write_identity(files, directory, used)
    return identity, lock


def lock_for_memory(
    directory: str, *, cluster_id: str, node_id: str, files: Files = OS_FILES
) -> int:
    """Lock the directory of a node that has joined and keeps nothing there; return the lock.

    Raises:
        WrongDirectory, DirectoryLocked, DiskFailed, StorageError: the directory can't be used.
    """
    with usable(directory):
        files.make_directory(directory)
        if read_identity(files, directory) is not None:
            check_owner(files, directory, cluster_id, node_id, None)
        return lock_directory(files, directory)


class MemoryLog:
    """A log that keeps nothing: every batch counts as durable at once.

    Args:
        release: called by :meth:`close`; frees the directory.
    """

    def __init__(self, release: Callable[[], None]) -> None:
        self.persisted = 0
        self.queued_bytes = 0
        self.has_room = True
        self.is_detached = False
        self.size_bytes = 0
        self.free_bytes = UNLIMITED_BYTES
        self.is_releasing = False
        self.ms_since_sync = 0.0
        self.failure = None
        self.wanted = True
        self._release = release

    def submit(self, batch: WalBatch) -> int:  # noqa: ARG002 - the core has its entries
        """Take a batch; return its ticket."""
        self.persisted += 1
        return self.persisted

    def run(self, job: Callable[[], None]) -> None:
        """Run a job at once."""
        job()

    def begin(self) -> None:
        """Do nothing."""

    def release(self, index: Index) -> None:
        """Do nothing."""

    def close(self, *, clean: bool) -> None:  # noqa: ARG002 - as ``WalWriter`` has it
        """Free the directory."""
        self._release()


class MemoryFiles:
    """A file system in this process's memory, for snapshots. Implements ``Files``."""

    def __init__(self) -> None:
        self._names: dict[str, bytearray] = {}
        self._handles: dict[int, bytearray] = {}
        self._last_handle = 0

    def make_directory(self, path: str) -> None:
        """Do nothing: any name may have slashes in it."""

    def names(self, path: str) -> list[str]:
        """Return what a directory holds, sorted."""
        start = f"{path}/"
        return sorted(name.removeprefix(start) for name in self._names if name.startswith(start))

    def create(self, path: str) -> int:
        """Open an empty file."""
        self._names[path] = bytearray()
        return self._handle(self._names[path])

    def open(self, path: str, *, write: bool) -> int:  # noqa: ARG002 - part of the interface
        """Open an existing file."""
        return self._handle(self._file(path))

    def status(self, file: str | int) -> FileStatus | None:
        """Describe a path or a handle; None: no regular file can be reached there."""
        found = self._handles[file] if isinstance(file, int) else self._names.get(file)
        return None if found is None else FileStatus((0, id(found)), len(found))

    def peek(self, path: str, count: int, offset: int) -> bytes:
        """Read a few bytes of the file at a path; return none if that fails."""
        return bytes(self._names.get(path, b"")[offset : offset + count])

    def size(self, handle: int) -> int:
        """Return a file's length in bytes."""
        return len(self._handles[handle])

    def read(self, handle: int, count: int, offset: int) -> bytes:
        """Read up to ``count`` bytes."""
        return bytes(memoryview(self._handles[handle])[offset : offset + count])

    def write(self, handle: int, data: bytes, offset: int) -> None:
        """Write all of ``data``."""
        file = self._handles[handle]
        if len(file) < offset:
            file.extend(bytes(offset - len(file)))
        file[offset : offset + len(data)] = data

    def allocate(self, handle: int, size: int) -> None:
        """Lengthen a file."""
        file = self._handles[handle]
        file.extend(bytes(max(0, size - len(file))))

    def sync(self, handle: int) -> None:
        """Do nothing."""

    def close(self, handle: int) -> None:
        """Close a handle; a file without a name or handle is gone."""
        del self._handles[handle]

    def rename(self, old: str, new: str) -> None:
        """Rename a file."""
        self._names[new] = self._file(old)
        del self._names[old]

    def remove(self, path: str) -> None:
        """Remove a name; open handles stay usable."""
        self._file(path)
        del self._names[path]

    def sync_directory(self, path: str) -> None:
        """Do nothing."""

    def free_bytes(self, path: str) -> int:  # noqa: ARG002 - part of the interface
        """Return a number that is no limit."""
        return UNLIMITED_BYTES

    def lock(self, path: str, owner: str) -> int:
        """Open the file: nobody else can see it."""
        handle = self.create(path)
        self.write(handle, owner.encode(), 0)
        return handle

    def _file(self, path: str) -> bytearray:
        if path not in self._names:
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return self._names[path]

    def _handle(self, file: bytearray) -> int:
        self._last_handle += 1
        self._handles[self._last_handle] = file
        return self._last_handle
