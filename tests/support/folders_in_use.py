"""Deletes and copies folders in which running processes create and rename files meanwhile."""

import shutil
from contextlib import suppress
from pathlib import Path

from .waiting import wait_until


def delete_in_use(folder: Path) -> None:
    def is_deleted() -> bool:
        shutil.rmtree(folder, ignore_errors=True)
        return not folder.exists()

    assert folder.exists()
    wait_until(is_deleted, f"{folder} is deleted")


def copy_in_use(folder: Path, target: Path) -> None:
    """Copy all that is not a socket and does not vanish before it is read."""

    def copy(source: str, destination: str) -> None:
        with suppress(FileNotFoundError):
            if not Path(source).is_socket():
                shutil.copy2(source, destination)

    shutil.copytree(folder, target, symlinks=True, copy_function=copy)
