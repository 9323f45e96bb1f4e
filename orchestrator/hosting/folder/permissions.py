"""Makes files private again that a platform has opened to other users.

With `fsGroup`, Kubernetes lets a group read and write all files of a volume, at every mount.
"""

import os
import stat
from contextlib import suppress
from pathlib import Path


def is_open_to_others(path: Path) -> bool:
    """Return whether a path of this user has permissions for others. Links are not followed."""
    try:
        found = path.lstat()
    except OSError:
        return False
    is_own = found.st_uid == os.getuid() and not stat.S_ISLNK(found.st_mode)
    return is_own and bool(found.st_mode & 0o077)


def close_to_others(path: Path, *, recursive: bool = True) -> None:
    """Remove these permissions. Some file systems can't, so the caller checks what it relies on."""
    with suppress(OSError):
        if is_open_to_others(path):
            path.chmod(path.stat().st_mode & stat.S_IRWXU)
        if recursive and path.is_dir() and not path.is_symlink():
            for entry in path.iterdir():
                close_to_others(entry)
