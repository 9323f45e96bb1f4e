"""Inspects, moves and deletes the data of nodes, also if a folder is a volume of its own."""

import errno
import fcntl
import os
import re
import shutil
from contextlib import closing, suppress
from pathlib import Path

from raftcache.common.system.disk import sync_all
from raftcache.errors import RaftCacheError, StorageError
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import IDENTITY_NAME, decode_identity, read_identity
from raftcache.storage.wal_format import SECTOR_BYTES, decode_segment_header, segment_number

from ...display import shell_word
from ...errors import BadConfiguration
from ...files import sync_folder
from ..config import STATE_NAME
from .paths import access_denied

_NODE_FOLDER = re.compile(
    r"n\d+|all\.(recovering|moving|moved-\w+)|[\w-]+\.(removed|damaged)-\d{8}T.*"
)
_STORED_FILE = re.compile(r"identity|wal-\d+\.seg|snapshot-\d+-\d+|.*\.snapshot")
_NODE_FILE = re.compile(
    r"(identity|lock|claim|clock)(\.tmp)?|(damaged-)?(wal|snapshot)-(\d{8}|\w+\.tmp).*"
)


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


def unfinished_copy(kept: Path) -> Path:
    """Return where :func:`move_data` collects the files of a folder that it can't rename."""
    return kept.with_name(f"{kept.name}.unfinished")


def move_file(file: Path, folder: Path) -> None:
    """Move a file into a folder on any disk, unless a file with its name is there."""
    folder.mkdir(mode=0o700, exist_ok=True)
    target = folder / file.name
    if target.exists():
        return
    if not _rename(file, target):
        _copy(file, folder / f"{file.name}.tmp").rename(target)
    sync_folder(folder)
    file.unlink(missing_ok=True)


def _copy(file: Path, target: Path) -> Path:
    with Path(shutil.copy2(file, target)).open("rb") as copy:
        sync_all(copy.fileno())
    return target


def delete_all(nodes: Path) -> None:
    """Delete the data of all nodes. Volumes and links are emptied, and keep their paths."""
    discarded = nodes.with_name("discarded")
    if discarded.is_dir() and not discarded.is_symlink():  # An earlier call was interrupted.
        _delete_node_folders(discarded)
    folders = node_folders(nodes)
    has_links = any(path.is_symlink() for path in (nodes, *folders))
    can_move = nodes.is_dir() and not has_links and folders == _entries(nodes)
    if can_move and not os.path.lexists(discarded) and _rename(nodes, discarded):
        _delete_node_folders(discarded)
        if discarded.exists():
            discarded.rename(nodes)
    else:
        _delete_node_folders(nodes)


def _delete_node_folders(place: Path) -> None:
    for folder in node_folders(place):
        delete_folder(folder)
    with suppress(OSError):  # It is a link or a volume, or it has other content.
        place.rmdir()


def delete_folder(folder: Path) -> None:
    """Delete the folder of a node, or empty it if it is a volume or a link."""
    for file in files_below(folder):
        file.unlink(missing_ok=True)
    shutil.rmtree(folder, ignore_errors=True)


def node_folders(nodes: Path) -> list[Path]:
    """Return the present and the kept folders of nodes.

    A linked folder, or a folder that ``--state`` has named, may have other uses.
    """
    is_dedicated = nodes.parent.name == STATE_NAME and not nodes.is_symlink()
    return [path for path in _entries(nodes) if is_dedicated or _is_node_folder(path)]


def _is_node_folder(path: Path) -> bool:
    with suppress(OSError, StorageError):
        identity = read_identity(OS_FILES, str(path))
        if identity.node_id == path.name if identity else any(path.glob("wal-*.seg")):
            return True
    return _NODE_FOLDER.fullmatch(path.name) is not None


def files_below(folder: Path) -> list[Path]:
    """Return all files of a folder. If it is a link, return only the files that nodes write."""
    if folder.is_file():
        return [folder]
    if folder.is_symlink():
        return [path for path in _entries(folder) if _NODE_FILE.fullmatch(path.name)]
    files = []
    for path in _entries(folder):
        files += files_below(path) if path.is_dir() and not path.is_symlink() else [path]
    return files


def stored_files(folder: Path) -> list[Path]:
    """Return the identities, segments and snapshots in a folder."""
    return [file for file in files_below(folder) if _STORED_FILE.fullmatch(file.name)]


def _entries(folder: Path) -> list[Path]:
    """List a folder; raise BadConfiguration if its content is unknown."""
    try:
        return sorted(path for path in folder.iterdir() if path.name != "lost+found")
    except PermissionError as error:
        raise access_denied(folder) from error
    except OSError as error:
        if folder.is_symlink():
            raise BadConfiguration(
                f"{folder} is a link to {folder.readlink()}, which can't be read: {error.strerror}",
                hint=f"mount that disk, or give up its data:  rm {shell_word(folder)}",
            ) from error
        if error.errno != errno.ENOENT:
            raise BadConfiguration(
                f"{folder} can't be read: {error.strerror}",
                hint="repair that disk, or move the folder away",
            ) from error
    return []


def has_files(nodes: Path) -> bool:
    """Return whether the nodes have more than empty folders, such as empty volumes."""
    return any(files_below(folder) for folder in node_folders(nodes))


def lacks_identity(folder: Path) -> bool:
    """Return whether a node's identity is certainly missing, without which it can't vote."""
    try:
        (folder / IDENTITY_NAME).stat()
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


def is_in_use(folder: Path) -> bool:
    """Return whether a node has locked this folder."""
    with suppress(OSError), (folder / "lock").open("rb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def cluster_id_in(file: Path) -> str | None:
    """Return the cluster id in an identity, a segment or a snapshot; None if it can't be read."""
    with suppress(RaftCacheError, OSError):
        if file.name == IDENTITY_NAME:
            return decode_identity(file.read_bytes(), str(file)).cluster_id
        if segment_number(file.name):
            with file.open("rb") as segment:
                return decode_segment_header(segment.read(SECTOR_BYTES), str(file)).cluster_id
        from raftcache.storage.snapshot_file import SnapshotReader  # noqa: PLC0415 - slow import

        with closing(SnapshotReader(OS_FILES, str(file), cluster_id=None)) as reader:
            return reader.cluster_id
    return None


def data_files(folder: Path) -> list[Path]:
    """Return a node's files. Its identity is first, because no node starts with only the rest."""
    files = [path for path in files_below(folder) if path.parent == folder and path.is_file()]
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
    unfinished = unfinished_copy(kept)
    unfinished.mkdir(mode=0o700, exist_ok=True)
    files = data_files(folder)
    for file in files:
        _copy(file, unfinished / f"{file.name}.tmp").rename(unfinished / file.name)
    sync_folder(unfinished)
    sync_folder(unfinished.parent)
    for file in files:
        file.unlink()
    sync_folder(folder)
    unfinished.rename(kept)
