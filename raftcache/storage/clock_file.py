"""The file ``clock``, from which a starting node learns how much time has passed.

It has one sector, and is overwritten in place, which takes one sync and works on a full disk. A
node can run without it, so a missing, damaged or foreign file is ignored.
"""

from contextlib import suppress
from typing import Final

import msgspec

from raftcache.checksum import crc32
from raftcache.errors import DiskFailed, RaftCacheError

from .files import Files, join, replace_file
from .identity import IDENTITY_NAME, Identity, decode_identity

CLOCK_NAME: Final = "clock"
_FILE_BYTES: Final = 512
_CHECKSUM_BYTES: Final = 8
_IDENTITY_BYTES_MAX: Final = 64 * 1024


class ClockRecord(msgspec.Struct, frozen=True):
    """What the clocks of a host showed when the real time of the cluster was 0."""

    boot_id: str
    """Identifies the clock of ``boot_origin_ms``."""
    boot_origin_ms: int
    wall_origin_ms: int
    stopped_ms: int
    """The real time less the cluster time."""

    def real_ms(self, boot_id: str, since_boot_ms: int, wall_ms: int) -> int:
        """Return the real time at these readings.

        With the same boot ID, the earlier result counts, because either clock may be ahead: the
        wall clock may have been set, and clones of a virtual machine share the ID, but not the
        uptime.
        """
        by_wall_ms = wall_ms - self.wall_origin_ms
        if boot_id == self.boot_id:
            return min(by_wall_ms, since_boot_ms - self.boot_origin_ms)
        return by_wall_ms


class ClockFile:
    """The file in the directory of one incarnation of a node."""

    def __init__(self, files: Files, directory: str, identity: Identity) -> None:
        self._files = files
        self._directory = directory
        self._path = join(directory, CLOCK_NAME)
        self._owner = _owner_of(identity)

    def read(self) -> ClockRecord | None:
        """Return the stored record; None: there is no valid record of this node."""
        data = self._files.peek(self._path, _FILE_BYTES, 0)
        checksum, text = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
        if not text or checksum != self._checksum(text):
            return None
        return msgspec.json.decode(text, type=ClockRecord)

    def write(self, record: ClockRecord) -> bool:
        """Store a record durably, and return whether that has succeeded.

        A failure removes the file, because an outdated record could expire keys early.
        """
        if not self._is_own_directory():
            return False
        text = msgspec.json.encode(record).ljust(_FILE_BYTES - _CHECKSUM_BYTES)
        data = self._checksum(text) + text
        try:
            if self._files.status(self._path) is None:
                replace_file(self._files, self._directory, CLOCK_NAME, data)
            else:
                self._overwrite(data)
        except OSError:
            with suppress(OSError):
                self._files.remove(self._path)
                self._files.sync_directory(self._directory)
            return False
        return True

    def _is_own_directory(self) -> bool:
        """Return False if the directory was deleted or replaced while the node was running."""
        path = join(self._directory, IDENTITY_NAME)
        try:
            found = decode_identity(self._files.peek(path, _IDENTITY_BYTES_MAX, 0), path)
        except RaftCacheError:
            return False
        return _owner_of(found) == self._owner

    def _overwrite(self, data: bytes) -> None:
        handle = self._files.open(self._path, write=True)
        try:
            self._files.write(handle, data, 0)
            self._files.sync(handle)
        finally:
            self._files.close(handle)

    def _checksum(self, text: bytes) -> bytes:
        return b"%08x" % crc32(self._owner + text)


def write_first_record(
    files: Files, directory: str, identity: Identity, record: ClockRecord | None
) -> None:
    """Let a new node count the time until its first start like a stop, if there is a record.

    Raises:
        DiskFailed: the file system refused.
    """
    if record is not None and not ClockFile(files, directory, identity).write(record):
        raise DiskFailed(
            f"could not write {join(directory, CLOCK_NAME)}: the disk is full or faulty"
        )


def _owner_of(identity: Identity) -> bytes:
    return f"{identity.cluster_id} {identity.node_id} {identity.incarnation}".encode()
