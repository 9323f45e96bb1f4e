"""A simulated disk in memory, with faults that are reproducible by seed.

It replaces ``raftcache.storage.files.OsFiles``. A process sees the page cache. After a power cut,
synced data is there, and a random part of the rest: any subset of the sectors of each file, and any
changes to names that don't depend on a lost one. It is stricter than most disks, since a name is
durable only after ``sync_directory``.
"""

import errno
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from raftcache.storage.files import UNLIMITED_BYTES, FileStatus

SECTOR_BYTES = 512


@dataclass(slots=True)
class _File:
    cache: bytearray = field(default_factory=bytearray)
    disk: bytearray = field(default_factory=bytearray)
    dirty: set[int] = field(default_factory=set)
    """The sectors that may differ between cache and disk, by number."""


@dataclass(slots=True)
class _Fault:
    call: str
    code: int
    after: int
    times: int
    path: str


class SimulatedDisk:
    """The disk of one host. Implements ``raftcache.storage.files.Files``.

    Args:
        capacity_bytes: its size; None: unlimited.
    """

    def __init__(self, capacity_bytes: int | None = None) -> None:
        self.capacity_bytes = capacity_bytes
        self.needed_bytes_max = 0
        """The most space that was asked for on a disk of finite size, even if in vain."""
        self.before_change: Callable[[str, str], None] | None = None
        """Called with each modifying call's name and path, before it takes effect. It may raise."""
        self._faults: list[_Fault] = []
        self._directories: set[str] = set()
        self._names: dict[str, _File] = {}
        self._durable_names: dict[str, _File] = {}
        self._renames: list[tuple[str, str, _File | None]] = []
        self._handles: dict[int, tuple[str, _File]] = {}
        self._locks: dict[str, int] = {}
        self._last_handle = 0

    # Faults

    def fail(self, call: str, code: int, *, path: str = "", after: int = 0, times: int = 1) -> None:
        """Let ``times`` calls fail with errno ``code``, after ``after`` successful ones.

        Only calls whose path contains ``path`` count. A failed write leaves its first half behind.
        A failed sync does what Linux does: the cache keeps the data, and counts as clean.
        """
        self._faults.append(_Fault(call, code, after, times, path))

    def stop_failing(self) -> None:
        """Remove all pending faults."""
        self._faults.clear()

    @property
    def used_bytes(self) -> int:
        """The used space. A removed file takes space until it is closed."""
        files = [*self._names.values(), *(file for _, file in self._handles.values())]
        return sum({id(file): len(file.cache) for file in files}.values())

    def kill_process(self) -> None:
        """Close the handles and locks of the process. The page cache stays."""
        self.before_change = None
        self._handles.clear()
        self._locks.clear()

    def crash(self, random: Random) -> None:
        """Cut the power: a random part of the unsynced data survives."""
        self._lose_names(random)
        self._lose_sectors(keep=lambda _sector: bool(random.getrandbits(1)))

    def _lose_names(self, random: Random) -> None:
        """Lose some changes to names, and all later changes to the same names."""
        lost: set[str] = set()
        kept = []
        share = random.choice((0.0, 0.5, 0.9, 1.0))
        for old, new, file in self._renames:
            if {old, new} & lost or random.random() >= share:
                lost |= {old, new}
            else:
                kept.append((old, new, file))
        self._renames = kept

    def _lose_sectors(self, keep: Callable[[int], bool]) -> None:
        """Lose the page cache; ``keep``: whether an unsynced sector (number from 0) survives."""
        self.kill_process()
        for old, new, file in self._renames:
            self._change_name(self._durable_names, old, new, file)
        self._renames.clear()
        for file in {id(file): file for file in self._durable_names.values()}.values():
            _copy_sectors(file, set(filter(keep, sorted(file.dirty))))
            file.cache = bytearray(file.disk)
            file.dirty.clear()
        self._names = dict(self._durable_names)

    def has_directory(self, path: str) -> bool:
        """Return whether a directory was created."""
        return path in self._directories

    def content(self, path: str) -> bytes:
        """Return what a process would read from a file."""
        return bytes(self._file(path).cache)

    def durable_names(self, directory: str) -> list[str]:
        """Return the names in a directory that a power cut leaves, of whole files."""
        start = directory + "/"
        return sorted(
            name.removeprefix(start)
            for name, file in self._durable_names.items()
            if name.startswith(start) and not file.dirty and len(file.cache) == len(file.disk)
        )

    def put(self, path: str, data: bytes) -> None:
        """Write a file durably; create it and its directory if necessary."""
        self._directories.add(path.rpartition("/")[0])
        file = _File(bytearray(data), bytearray(data))
        self._names[path] = file
        self._durable_names[path] = file

    def overwrite(self, path: str, offset: int, data: bytes) -> None:
        """Change bytes in the cache and on the disk: bit rot."""
        file = self._file(path)
        file.cache[offset : offset + len(data)] = data
        file.disk[offset : offset + len(data)] = data

    def replace_files(self, directory: str, files: dict[str, bytes]) -> dict[str, bytes]:
        """Replace the files in a directory, durably; return the former ones, by name."""
        former = {name: self.content(f"{directory}/{name}") for name in self.names(directory)}
        for name in former:
            del self._names[f"{directory}/{name}"]
        self._durable_names = dict(self._names)
        self._renames.clear()
        for name, data in files.items():
            self.put(f"{directory}/{name}", data)
        return former

    # Calls of the interface

    def make_directory(self, path: str) -> None:
        """Create a directory. It is durable at once, since nothing depends on it."""
        self._begin("make_directory")
        self._directories.add(path)

    def names(self, path: str) -> list[str]:
        """Return the names in a directory, sorted."""
        if path not in self._directories:
            raise _error(errno.ENOENT, path)
        start = path + "/"
        return sorted(name.removeprefix(start) for name in self._names if name.startswith(start))

    def create(self, path: str) -> int:
        """Create and open an empty file."""
        self._begin("create", path)
        self._check_room(512)
        file = _File()
        self._note_name(path, path, file)
        return self._handle(path, file)

    def open(self, path: str, *, write: bool) -> int:  # noqa: ARG002 - part of the interface
        """Open an existing file."""
        self._maybe_fail("open", path)
        return self._handle(path, self._file(path))

    def status(self, file: str | int) -> FileStatus | None:
        """Describe a path or a handle; None: no regular file can be reached there."""
        found = self._handles[file][1] if isinstance(file, int) else self._names.get(file)
        return None if found is None else FileStatus((0, id(found)), len(found.cache))

    def peek(self, path: str, count: int, offset: int) -> bytes:
        """Read a few bytes of the file at a path; return none if that fails."""
        found = self._names.get(path)
        return b"" if found is None else bytes(found.cache[offset : offset + count])

    def size(self, handle: int) -> int:
        """Return a file's size."""
        return len(self._handles[handle][1].cache)

    def read(self, handle: int, count: int, offset: int) -> bytes:
        """Read up to ``count`` bytes."""
        path, file = self._handles[handle]
        self._maybe_fail("read", path)
        return bytes(file.cache[offset : offset + count])

    def write(self, handle: int, data: bytes, offset: int) -> None:
        """Write into the page cache."""
        path, file = self._handles[handle]
        try:
            self._begin("write", path)
        except OSError:
            _write(file, data[: len(data) // 2], offset)
            raise
        self._check_room(offset + len(data) - len(file.cache))
        _write(file, data, offset)

    def allocate(self, handle: int, size: int) -> None:
        """Extend a file with zeros."""
        path, file = self._handles[handle]
        self._begin("allocate", path)
        grown = size - len(file.cache)
        self._check_room(grown)
        if grown > 0:
            file.cache.extend(bytes(grown))

    def sync(self, handle: int) -> None:
        """Make a file's content durable."""
        path, file = self._handles[handle]
        try:
            self._begin("sync", path)
        except OSError:
            file.dirty.clear()
            raise
        _copy_sectors(file, file.dirty)
        file.disk.extend(bytes(max(0, len(file.cache) - len(file.disk))))
        file.dirty.clear()

    def close(self, handle: int) -> None:
        """Close a handle and release its lock."""
        path, _ = self._handles.pop(handle)
        if self._locks.get(path) == handle:
            del self._locks[path]

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically."""
        self._begin("rename", old)
        self._note_name(old, new, self._file(old))

    def remove(self, path: str) -> None:
        """Remove a file's name."""
        self._begin("remove", path)
        self._file(path)
        self._note_name(path, path, None)

    def sync_directory(self, path: str) -> None:
        """Make the names in a directory durable; on this disk, all names."""
        self._begin("sync_directory", path)
        self._durable_names = dict(self._names)
        self._renames.clear()

    def free_bytes(self, path: str) -> int:  # noqa: ARG002 - part of the interface
        """Return how much space is left."""
        if self.capacity_bytes is None:
            return UNLIMITED_BYTES
        return max(0, self.capacity_bytes - self.used_bytes)

    def lock(self, path: str, owner: str) -> int:
        """Lock a file and write the owner into it."""
        if path in self._locks and self._handles[self._locks[path]][1] is self._names.get(path):
            raise _error(errno.EWOULDBLOCK, path)
        handle = self._handle(path, self._names[path]) if path in self._names else self.create(path)
        self._handles[handle][1].cache[:] = owner.encode()
        self._locks[path] = handle
        return handle

    def _begin(self, call: str, path: str = "") -> None:
        """Report a modifying call, and let it fail if a fault is pending."""
        if self.before_change is not None:
            self.before_change(call, path)
        self._maybe_fail(call, path)

    def _maybe_fail(self, call: str, path: str) -> None:
        for fault in self._faults:
            if fault.call != call or fault.times == 0 or fault.path not in path:
                continue
            if fault.after > 0:
                fault.after -= 1
                continue
            fault.times -= 1
            raise _error(fault.code, path)

    def _check_room(self, more: int) -> None:
        if self.capacity_bytes is None or more <= 0:
            return
        needed_bytes = self.used_bytes + more
        self.needed_bytes_max = max(self.needed_bytes_max, needed_bytes)
        if needed_bytes > self.capacity_bytes:
            raise _error(errno.ENOSPC, "")

    def _file(self, path: str) -> _File:
        if path not in self._names:
            raise _error(errno.ENOENT, path)
        return self._names[path]

    def _handle(self, path: str, file: _File) -> int:
        self._last_handle += 1
        self._handles[self._last_handle] = (path, file)
        return self._last_handle

    def _note_name(self, old: str, new: str, file: _File | None) -> None:
        self._renames.append((old, new, file))
        self._change_name(self._names, old, new, file)

    @staticmethod
    def _change_name(names: dict[str, _File], old: str, new: str, file: _File | None) -> None:
        names.pop(old, None)
        if file is not None:
            names[new] = file


def _write(file: _File, data: bytes, offset: int) -> None:
    end = offset + len(data)
    if len(file.cache) < end:
        file.cache.extend(bytes(end - len(file.cache)))
    file.cache[offset:end] = data
    file.dirty.update(range(offset // SECTOR_BYTES, -(-end // SECTOR_BYTES)))


def _copy_sectors(file: _File, sectors: set[int]) -> None:
    for sector in sectors:
        start = sector * SECTOR_BYTES
        part = file.cache[start : start + SECTOR_BYTES]
        if len(file.disk) < start:
            file.disk.extend(bytes(start - len(file.disk)))
        file.disk[start : start + len(part)] = part


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)
