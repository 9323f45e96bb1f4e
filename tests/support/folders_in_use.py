"""Deletes and copies folders in which running processes create and rename files meanwhile."""

import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from .waiting import wait_until


def delete_in_use(folder: Path) -> None:
    def is_deleted() -> bool:
        shutil.rmtree(folder, ignore_errors=True)
        return not folder.exists()

    assert folder.exists()
    wait_until(is_deleted, f"{folder} is deleted")


def copy_in_use(folder: Path, target: Path, *, sockets: bool = False) -> None:
    """Copy all that does not vanish before it is read.

    With ``sockets``, the copy has sockets on which nobody listens, as after ``cp -a`` on Linux.
    """

    def copy(source: str, destination: str) -> None:
        with suppress(FileNotFoundError):
            if not Path(source).is_socket():
                shutil.copy2(source, destination)
            elif sockets and sys.platform == "linux":  # On macOS, only root may call mknod.
                os.mknod(destination, Path(source).stat().st_mode)

    shutil.copytree(folder, target, symlinks=True, copy_function=copy)
