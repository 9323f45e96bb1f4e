"""Moves and deletes the data of stopped nodes, also if a folder is a volume of its own."""

import errno
import shutil
from pathlib import Path

from raftcache.common.system.disk import sync_all
from raftcache.storage.identity import IDENTITY_NAME

from ...errors import BadConfiguration
from ...files import sync_folder


def move_data(folder: Path, kept: Path) -> None:
    """Move a node's files to ``kept``, which exists only once it has all of them.

    After an interruption, another call moves the remaining files.

    Raises:
        BadConfiguration: the file system refused. No file is lost.
    """
    try:
        if folder.is_symlink() or not _rename(folder, kept):
            _move_files(folder, kept)
    except OSError as error:
        raise BadConfiguration(
            f"{folder} can't be moved to {kept}: {error.strerror}",
            hint="correct that, or move the files there yourself; then repeat the command",
        ) from error
    sync_folder(kept.parent)
    sync_folder(folder.parent)


def delete_all(nodes: Path) -> None:
    """Delete the folder with the data of all nodes. Volumes are emptied, and keep their paths."""
    discarded = nodes.with_name("discarded")
    shutil.rmtree(discarded, ignore_errors=True)
    is_renamed = nodes.is_dir() and _rename(nodes, discarded)
    shutil.rmtree(discarded if is_renamed else nodes, ignore_errors=True)
    if is_renamed and discarded.exists() and not has_files(discarded):
        discarded.rename(nodes)


def has_files(folder: Path) -> bool:
    """Return whether a folder has more than empty folders, such as empty volumes."""
    return any(path.is_symlink() or not path.is_dir() for path in folder.rglob("*"))


def lacks_identity(folder: Path) -> bool:
    """Return whether a node's identity is certainly missing, without which it can't vote."""
    try:
        (folder / IDENTITY_NAME).stat()
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


def data_files(folder: Path) -> list[Path]:
    """Return a node's files. Its identity is first, because no node starts with only the rest."""
    files = [path for path in folder.iterdir() if path.is_file()] if folder.is_dir() else []
    return sorted(files, key=lambda path: path.name != IDENTITY_NAME)


def _rename(folder: Path, kept: Path) -> bool:
    """Rename a folder; return False if it is a mount point, or in a lower layer of an overlay."""
    try:
        folder.rename(kept)
    except OSError as error:
        if error.errno not in {errno.EBUSY, errno.EXDEV}:
            raise
        return False
    return True


def _move_files(folder: Path, kept: Path) -> None:
    unfinished = kept.with_name(f"{kept.name}.unfinished")
    unfinished.mkdir(mode=0o700, exist_ok=True)
    files = data_files(folder)
    for file in files:
        with Path(shutil.copy2(file, unfinished)).open("rb") as copy:
            sync_all(copy.fileno())
    sync_folder(unfinished)
    sync_folder(unfinished.parent)
    for file in files:
        file.unlink()
    sync_folder(folder)
    unfinished.rename(kept)
