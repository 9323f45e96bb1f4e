"""Starts a node with a disk that can fail: ``failing_disk.py TRIGGER SETTINGS.json``.

While the file ``TRIGGER`` exists, every sync fails. While ``TRIGGER.full`` exists, the disk is
full, and even overwriting takes new space.
"""

import errno
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.storage.files import OsFiles


def fail_when(trigger: Path) -> None:
    """Let every sync fail with EIO from the moment ``trigger`` exists."""
    sync = OsFiles.sync

    def failing_sync(self: OsFiles, handle: int) -> None:
        if trigger.exists():
            raise OSError(errno.EIO, "Input/output error")
        sync(self, handle)

    setattr(OsFiles, OsFiles.sync.__name__, failing_sync)


def be_full_while(trigger: Path) -> None:
    """Let every call that needs space fail with ENOSPC for as long as ``trigger`` exists."""
    for name in ("create", "write", "allocate", "sync", "rename", "remove", "sync_directory"):
        setattr(OsFiles, name, _failing_while_full(getattr(OsFiles, name), trigger))


def _failing_while_full(call: Callable[..., Any], trigger: Path) -> Callable[..., Any]:
    def guarded(*arguments: Any) -> Any:
        if trigger.exists():
            raise OSError(errno.ENOSPC, "No space left on device")
        return call(*arguments)

    return guarded


if __name__ == "__main__":
    parent = ParentWatch()
    from raftcache.node.main import main

    fail_when(Path(sys.argv[1]))
    be_full_while(Path(f"{sys.argv[1]}.full"))
    sys.exit(main(sys.argv[2:], parent))
