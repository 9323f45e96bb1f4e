"""Writes files atomically: small files also on a full disk, and private files with users' data."""

import errno
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Any, BinaryIO

import msgspec

from raftcache.common.system.disk import reserve_space, sync_all
from raftcache.storage import files as storage

from .errors import CheckFailed, TryAgain

_temporary_folders: list[Path] = []
os.register_at_fork(after_in_child=_temporary_folders.clear)


class DiskFull(TryAgain):
    """A file could not be replaced, and is unchanged."""


def format_json(value: Any) -> bytes:
    """Encode a value as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n"


class _NewFiles(storage.OsFiles):
    """Creates files with the mode and the owner that :func:`replace_file` describes."""

    def __init__(self, *, private: bool, own: bool) -> None:
        self._mode = storage.FILE_MODE if private else 0o666
        self._own = own

    def create(self, path: str) -> int:
        Path(path).unlink(missing_ok=True)
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, self._mode)
        if not self._own:
            give_to_owner(handle, Path(path).parent)
        return handle


def replace_file(path: Path, data: bytes, *, private: bool = False, own: bool = False) -> None:
    """Replace the content of a file durably; after a crash it is either the old or the new one.

    A full disk has no space for a second file, and a mounted file can't be replaced, so there the
    old file is overwritten. With ``private``, only the owner can read the file. Without ``own``,
    root gives the file to the owner of its folder.

    Raises:
        DiskFull: the new content does not fit.
    """
    try:
        storage.replace_file(_NewFiles(private=private, own=own), str(path.parent), path.name, data)
    except OSError as error:
        with suppress(OSError):
            path.with_name(path.name + storage.TEMPORARY_SUFFIX).unlink()
        if error.errno not in (*storage.DISK_FULL, errno.EBUSY):
            error.filename = str(path)  # the user does not know the temporary path
            raise
        _overwrite(path, data)


def make_folder(folder: Path) -> None:
    """Create a private folder and its parents, durably."""
    storage.OS_FILES.make_directory(str(folder))


def replace_if_changed(path: Path, data: bytes) -> bool:
    """Replace a file unless it has this content already; return whether that was necessary."""
    if path.exists() and path.read_bytes() == data:
        return False
    replace_file(path, data)
    return True


def give_to_owner(file: int | Path, folder: Path) -> None:
    """Give a file that root creates to the owner of the folder, who must be able to read it."""
    if os.geteuid() == 0:
        owner = folder.stat()
        with suppress(PermissionError):  # some containers forbid it even to root
            if isinstance(file, Path):
                os.lchown(file, owner.st_uid, owner.st_gid)
            else:
                os.fchown(file, owner.st_uid, owner.st_gid)


def _overwrite(path: Path, data: bytes) -> None:
    try:
        handle = os.open(path, os.O_WRONLY)
        try:
            reserve_space(handle, max(1, len(data)))  # before the old content is lost
            storage.OS_FILES.write(handle, data, 0)
            os.ftruncate(handle, len(data))
            sync_all(handle)
        finally:
            os.close(handle)
    except OSError as error:
        raise DiskFull(
            f"the disk is full: {path} can't be written", hint="free some space on that disk"
        ) from error


def sync_folder(folder: Path) -> None:
    """Make the names in a folder durable."""
    with suppress(FileNotFoundError, PermissionError):  # a folder may allow only writes
        storage.OS_FILES.sync_directory(str(folder))


@contextmanager
def temporary_folder(parent: Path | None = None) -> Iterator[Path]:
    """Yield a private folder that is deleted afterwards, also if SIGTERM or SIGHUP end the process.

    A signal that is ignored, or that has a handler, is left as it is.
    """
    folder = Path(parent or tempfile.gettempdir(), f".raftcache-{os.urandom(8).hex()}").absolute()
    is_main = threading.current_thread() is threading.main_thread()
    ending = (signal.SIGTERM, signal.SIGHUP) if is_main else ()
    handled = [number for number in ending if signal.getsignal(number) is signal.SIG_DFL]
    _temporary_folders.append(folder)
    try:
        for number in handled:
            signal.signal(number, _delete_and_end)
        folder.mkdir(mode=0o700)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        _temporary_folders.remove(folder)
        for number in handled:
            signal.signal(number, signal.SIG_DFL)


@contextmanager
def naming_full_temporary_folder() -> Iterator[None]:
    """Explain a lack of space in a block that writes only temporary files."""
    try:
        yield
    except Exception as error:
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, OSError):
            cause = cause.__cause__
        if cause is None or cause.errno not in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}:
            raise
        raise CheckFailed(
            f"the temporary folder {tempfile.gettempdir()} can't hold the data: {cause.strerror}",
            hint="free some space there, or name another folder in the variable TMPDIR",
        ) from None


def _delete_and_end(number: int, _frame: FrameType | None) -> None:
    for folder in _temporary_folders:
        shutil.rmtree(folder, ignore_errors=True)
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


@contextmanager
def private_path(target: Path) -> Iterator[Path]:
    """Yield a path for a new file, which replaces ``target`` if the block ends without an error.

    This is for the data of users: only the owner can read the file, and it is never incomplete.
    """
    try:
        with temporary_folder(target.parent) as folder:
            unfinished = folder / "unfinished"
            yield unfinished
            with suppress(OSError):  # some file systems have no permissions
                unfinished.chmod(0o600)
            with unfinished.open("r+b") as file:
                sync_all(file.fileno())
            unfinished.replace(target)
    except OSError as error:
        error.filename = str(target)  # the user does not know the temporary path
        raise
    sync_folder(target.parent)


@contextmanager
def open_private(target: Path) -> Iterator[BinaryIO]:
    """Open the file of :func:`private_path` for writing."""
    with private_path(target) as unfinished, unfinished.open("wb") as file:
        yield file


def write_private(target: Path, data: bytes) -> None:
    """Write a whole file, as :func:`private_path` does."""
    with open_private(target) as file:
        file.write(data)
