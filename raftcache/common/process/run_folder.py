"""Moves a server to a copy of its working directory that has taken the place of the original.

Nodes, the gateway and supervisord reach their files from the folder `run`, so a cluster can be
renamed. But if a copy is put at its path, as in a move to another disk, the next start uses the
copy. So each process continues there, and the nodes bring their files up to date.
"""

import os
from contextlib import suppress
from pathlib import Path

PID_FILE = "supervisord.pid"
PATH_FILE = "path"
"""Has the path by which commands reach the folder `run`, including symbolic links."""


class RunFolder:
    """The working directory of this process."""

    def __init__(self) -> None:
        self._pid = _read(Path(PID_FILE))
        self._named = named_path(Path())
        self._last_path = ""
        self.is_cluster_deleted = False
        """Whether it was the folder of a local cluster, and is gone without a copy."""

    def follow(self) -> bool:
        """Change to a copy that has replaced the folder; return whether that has happened now."""
        try:
            self._last_path = os.getcwd()  # noqa: PTH109 - paths are strings here
            self.is_cluster_deleted = False
        except OSError:
            self.is_cluster_deleted = bool(self._pid)
        if self._is_here(self._named):
            return False
        self._named = named_path(Path()) or self._named
        for path in filter(None, (self._named, self._last_path)):
            with suppress(OSError):
                if not self._is_here(path) and self._is_copy(Path(path)):
                    os.chdir(path)
                    self.is_cluster_deleted = False
                    return True
        return False

    def _is_here(self, path: str) -> bool:
        with suppress(OSError):
            return os.path.samefile(path, os.curdir)  # noqa: PTH121 - paths are strings here
        return False

    def _is_copy(self, folder: Path) -> bool:
        """Return False for another cluster, and for a copy that has had a start of its own."""
        own = (self._pid, self._named)
        return any(own) and own == (_read(folder / PID_FILE), named_path(folder))


def named_path(folder: Path) -> str:
    """Return the content of :data:`PATH_FILE` in a folder; empty if there is none."""
    return _read(folder / PATH_FILE)


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""
