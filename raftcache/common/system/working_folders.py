"""Finds the working directory of another process.

psutil gives only its path. Linux also has a link to the folder itself, which tells it apart from a
later folder with that path, and from a folder with that path in another container.
"""

import sys
from pathlib import Path
from typing import NamedTuple

from .host import namespace_of
from .process_details import ask_psutil, variable_of

_FIRST_FOLDER = "first_folder"
_DELETED = " (deleted)"


class Folder(NamedTuple):
    """The working directory of a process."""

    path: Path
    """The present path, or the last one of a deleted folder."""
    deleted: bool
    link: Path
    """On Linux, this link leads to the folder even if ``path`` does not."""
    foreign: bool = False
    """Whether the folder is in another mount namespace, or on an unmounted file system. Here,
    ``path`` may name another folder."""


def link_to_folder_of(pid: int) -> Path | None:
    """Return a link to the working directory of a process; None if the system has no such links."""
    return Path(f"/proc/{pid}/cwd") if sys.platform == "linux" else None


def folder_mark(folder: Path) -> dict[str, str]:
    """Return what a process in this folder must show (``python_showing``) on macOS.

    Without it, a deleted folder may have no path, or be taken for a new folder with its path.
    """
    return {_FIRST_FOLDER: f"{folder.stat().st_ino}:{folder.resolve()}"}


def folder_of(pid: int) -> Folder | None:
    """Return the working directory of a process; None if it can't be read."""
    link = link_to_folder_of(pid)
    try:
        return _folder_from_psutil(pid) if link is None else _folder_behind(link, pid)
    except OSError:
        return None


def _folder_behind(link: Path, pid: int) -> Folder:
    name = str(link.readlink())
    # The kernel appends this mark to a deleted folder, but a real name may end with it, too.
    deleted = name.endswith(_DELETED) and not Path(name).exists()
    if deleted:
        foreign = namespace_of("mnt", pid) != namespace_of("mnt")
        return Folder(Path(name.removesuffix(_DELETED)), deleted, link, foreign)
    return Folder(Path(name), deleted, link, foreign=not is_same(link, name))


def _folder_from_psutil(pid: int) -> Folder | None:
    present = ask_psutil(pid, lambda process: process.cwd())
    inode, _, first_path = (variable_of(pid, _FIRST_FOLDER) or "").partition(":")
    if present is None or not (present or first_path):
        return None
    path = Path(present or first_path)
    exists = present != "" and path.exists() and inode in {"", str(path.stat().st_ino)}
    return Folder(path, deleted=not exists, link=path)


def is_same(path: Path, other: Path | str) -> bool:
    """Return whether both paths lead to the same folder; False if one does not exist."""
    try:
        return path.samefile(other)
    except OSError:
        return False
