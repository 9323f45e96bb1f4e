"""Notices that the directory of a node that waits to join has been put back."""

import logging
import time

from raftcache.errors import StateLost, StorageError
from raftcache.node.snapshots.log_repair import REPAIR_MS
from raftcache.node.startup import DataDirectory
from raftcache.storage.directory import check_owner, refuse_lost_state, usable
from raftcache.storage.files import file_sizes
from raftcache.storage.identity import read_identity
from raftcache.storage.recovery import Recovery

_log = logging.getLogger("raftcache.node")


class StateIsBack(Exception):  # noqa: N818 - named for the fact
    """The node can start from its directory, and need not join."""


class DirectoryWatch:
    """Reads the directory whenever its files have stopped changing. It changes nothing."""

    def __init__(self, home: DataDirectory) -> None:
        self._home = home
        self._due = 0.0
        self._sizes: dict[str, int] = {}
        self._is_read = False
        self.has_state = False

    def look(self) -> bool:
        """Update ``has_state`` at intervals, and return it."""
        home = self._home
        if time.monotonic() >= self._due and home.durability != "memory":
            self._due = time.monotonic() + REPAIR_MS / 1_000
            before, self._sizes = self._sizes, file_sizes(home.files, home.directory)
            if self._sizes == before and not self._is_read:
                self.has_state = _can_start(home)
            self._is_read = self._sizes == before
        return self.has_state


def _can_start(home: DataDirectory) -> bool:
    files, directory = home.files, home.directory
    try:
        with usable(directory):
            identity = read_identity(files, directory)
            if identity is None:
                return False
            cluster_id = home.cluster_id or identity.cluster_id
            check_owner(files, directory, cluster_id, home.node_id, None)
            refuse_lost_state(directory, identity, home.boot_id)
            Recovery(files, directory, identity, may_lack_snapshot=True).check()
    except StateLost:
        return False
    except StorageError as error:
        _log.warning("%s still asks to join: %s", home.node_id, error)
        return False
    return True
