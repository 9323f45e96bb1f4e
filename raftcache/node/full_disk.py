"""Lets a node process that starts or joins wait for space on its disk."""

import logging
import time
from collections.abc import Callable

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.errors import DiskFailed
from raftcache.storage.files import DISK_FULL
from raftcache.storage.wal_writer import ROOM_SECONDS

from .interfaces import OpenedState
from .startup import DataDirectory

_log = logging.getLogger("raftcache.node")


def open_with_space(
    open_state: Callable[[DataDirectory], OpenedState], home: DataDirectory, parent: ParentWatch
) -> OpenedState:
    """Call ``open_state``, and repeat it while the disk is too full for that."""
    is_logged = False
    while True:
        try:
            return open_state(home)
        except DiskFailed as error:
            cause = error.__cause__
            if not isinstance(cause, OSError) or cause.errno not in DISK_FULL:
                raise
            if not is_logged:
                _log.warning("the disk of %s is full: it starts when there is space", home.node_id)
            is_logged = True
        parent.check()
        time.sleep(ROOM_SECONDS)
