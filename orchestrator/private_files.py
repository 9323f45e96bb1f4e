"""Writes files with the user's data: only the owner can read them, and none is ever incomplete."""

import os
import secrets
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import BinaryIO

from .files import sync_folder

_temporary_folders: list[Path] = []
os.register_at_fork(after_in_child=_temporary_folders.clear)


@contextmanager
def temporary_folder(parent: Path | None = None) -> Iterator[Path]:
    """Yield a private folder that is deleted afterwards, also if SIGTERM or SIGHUP end the process.

    A signal that is ignored, or that has a handler, is left as it is.
    """
    folder = Path(parent or tempfile.gettempdir(), f".raftcache-{secrets.token_hex(8)}").absolute()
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


def _delete_and_end(number: int, _frame: FrameType | None) -> None:
    for folder in _temporary_folders:
        shutil.rmtree(folder, ignore_errors=True)
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


@contextmanager
def private_path(target: Path) -> Iterator[Path]:
    """Yield a path for a new file, which replaces ``target`` if the block ends without an error."""
    try:
        with temporary_folder(target.parent) as folder:
            unfinished = folder / "unfinished"
            yield unfinished
            with suppress(OSError):  # some file systems have no permissions
                unfinished.chmod(0o600)
            with unfinished.open("r+b") as file:
                os.fsync(file.fileno())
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
