"""Makes files durable, and reserves space for them.

On macOS, ``fsync`` leaves the data in the cache of the drive. Only ``F_FULLFSYNC`` flushes it.
"""

import errno
import fcntl
import os
import sys

NOT_SUPPORTED = (errno.ENOTSUP, errno.EOPNOTSUPP)
"""These are one number on Linux, and two numbers on macOS."""
KEEP_ACCESS_TIME: int = getattr(os, "O_NOATIME", 0)
"""A flag of Linux for ``open``. A new access time would make the next sync of the file slower."""


def sync_data(handle: int) -> None:
    """Return once the bytes and the length of a file are on stable storage."""
    if sys.platform == "darwin":
        _flush_drive(handle)
    else:
        os.fdatasync(handle)


def sync_all(handle: int) -> None:
    """Return once a file or a directory is on stable storage, with all of its metadata."""
    if sys.platform == "darwin":
        _flush_drive(handle)
    else:
        os.fsync(handle)


def _flush_drive(handle: int) -> None:
    """Sync and flush. A file system without a drive, such as a network share, has only fsync."""
    if hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(handle, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in {*NOT_SUPPORTED, errno.EINVAL, errno.ENOTTY}:
                raise
        else:
            return
    os.fsync(handle)


def reserve_space(handle: int, size: int) -> None:
    """Make sure that the first ``size`` bytes of a file can be written.

    Raises:
        OSError: the disk is full, or the system can't promise that (``EOPNOTSUPP``).
    """
    if sys.platform == "darwin":
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
    os.posix_fallocate(handle, 0, size)
