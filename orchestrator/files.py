"""Replaces small files atomically, or in place on a full disk."""

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from .errors import TryAgain

_DISK_FULL = (errno.ENOSPC, errno.EDQUOT)


class DiskFull(TryAgain):
    """A file could not be replaced, and is unchanged."""


def format_json(value: Any) -> bytes:
    """Encode a value as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n"


def replace_file(path: Path, data: bytes, *, private: bool = False) -> None:
    """Replace the content of a file durably; after a crash it is either the old or the new one.

    A full disk has no space for a second file, so there the old one is overwritten. With
    ``private``, only the owner can read the file.

    Raises:
        DiskFull: the new content does not fit.
    """
    beside = path.with_suffix(".tmp")
    try:
        with beside.open("wb", buffering=0) as file:
            if private:
                os.fchmod(file.fileno(), 0o600)
            _give_to_owner(file.fileno(), path.parent)
            _write(file.fileno(), data)
        beside.replace(path)
    except OSError as error:
        if error.errno not in _DISK_FULL:
            raise
        beside.unlink(missing_ok=True)
        _overwrite(path, data)
    else:
        sync_folder(path.parent)


def replace_if_changed(path: Path, data: bytes) -> bool:
    """Replace a file unless it has this content already; return whether that was necessary."""
    if path.exists() and path.read_bytes() == data:
        return False
    replace_file(path, data)
    return True


def _give_to_owner(handle: int, folder: Path) -> None:
    """Give a file that root creates to the owner of the folder, who must be able to read it."""
    if os.geteuid() == 0:
        owner = folder.stat()
        with suppress(PermissionError):  # some containers forbid it even to root
            os.fchown(handle, owner.st_uid, owner.st_gid)


def _overwrite(path: Path, data: bytes) -> None:
    try:
        handle = os.open(path, os.O_WRONLY)
        try:
            os.posix_fallocate(handle, 0, max(1, len(data)))  # before the old content is lost
            _write(handle, data)
        finally:
            os.close(handle)
    except OSError as error:
        raise DiskFull(
            f"the disk is full: {path} can't be written", hint="free some space on that disk"
        ) from error


def sync_folder(folder: Path) -> None:
    """Make the names in a folder durable."""
    with suppress(OSError):  # some file systems don't support it; the new file is in place anyway
        handle = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)


def _write(handle: int, data: bytes) -> None:
    written = 0
    while written < len(data):
        written += os.pwrite(handle, data[written:], written)
    os.ftruncate(handle, len(data))
    os.fsync(handle)
