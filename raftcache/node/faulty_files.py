"""Makes the disk of a node slow or full on purpose. The node notices only what file calls do."""

import errno
import os
import time
from collections.abc import Callable
from typing import Final

from raftcache.protocol.fault_rules import DiskRule
from raftcache.storage.files import OS_FILES, OsFiles
from raftcache.storage.wal_format import NEXT_NAME

CHECK_SECONDS: Final = 0.05
"""How often a delayed sync looks whether its rule has changed."""
_AFFECTED_CALLS: Final = ("write", "allocate", "remove", "free_bytes", "sync", "sync_directory")


class FaultyFiles(OsFiles):
    """The file system of this host, with the fault that ``read_rule`` returns.

    Each call reads the rule in its own thread, so a fault ends even if the loop does not run.
    On a full disk no file can grow, but files can be overwritten, renamed and removed, as on ext4.

    Removing a file frees nothing, so the disk stays full until the fault ends. The exception is the
    segment that the log has reserved, because a restart removes it and reserves it again.
    """

    def __init__(self, read_rule: Callable[[], DiskRule]) -> None:
        self._read_rule = read_rule
        self._freed_bytes = 0
        """The size of the reserved segment, from its removal until it is reserved again."""

    def set_bypass(self, *, is_on: bool) -> None:
        """Replace the methods below by those of ``OsFiles``, which cost less, or restore them."""
        if is_on:
            self._freed_bytes = 0
        for name in _AFFECTED_CALLS:
            if is_on:
                setattr(self, name, getattr(OS_FILES, name))
            else:
                vars(self).pop(name, None)

    def write(self, handle: int, data: bytes, offset: int) -> None:
        """Write all of ``data``, or nothing if that needs space on a full disk."""
        self._require_space(handle, offset + len(data))
        super().write(handle, data, offset)

    def allocate(self, handle: int, size: int) -> None:
        """Reserve space, unless the disk is full."""
        self._require_space(handle, size)
        super().allocate(handle, size)
        self._freed_bytes = 0

    def remove(self, path: str) -> None:
        """Remove a file. On a full disk, the space of the reserved segment can be used again.

        That segment stays in the directory, as it does after a kill. Its size tells the node's next
        process how much space there is.
        """
        found = self.status(path)
        if found and path.endswith(f"/{NEXT_NAME}") and self._read_rule().full:
            self._freed_bytes = max(self._freed_bytes, found.size)
            os.truncate(path, self._freed_bytes)
        else:
            super().remove(path)

    def free_bytes(self, path: str) -> int:
        """Return the free space, which is 0 on a full disk."""
        return 0 if self._read_rule().full else super().free_bytes(path)

    def sync(self, handle: int) -> None:
        """Sync a file after the delay."""
        self._delay()
        super().sync(handle)

    def sync_directory(self, path: str) -> None:
        """Sync a directory after the delay."""
        self._delay()
        super().sync_directory(path)

    def _require_space(self, handle: int, size: int) -> None:
        if self._read_rule().full and size > max(self.size(handle), self._freed_bytes):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _delay(self) -> None:
        began = time.monotonic()
        while (left := began + self._read_rule().delay_ms / 1_000 - time.monotonic()) > 0:
            time.sleep(min(left, CHECK_SECONDS))
