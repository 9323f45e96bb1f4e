"""What file calls do on a full disk, whether it is real or injected."""

from collections.abc import Callable
from pathlib import Path

import pytest

from raftcache.storage.files import Files

BLOCK = b"x" * 65_536


def check_full_disk(files: Files, folder: Path, fill: Callable[[], None]) -> None:
    """Check that after ``fill`` only the calls that enlarge a file fail."""
    old = files.create(f"{folder}/old")
    files.write(old, bytes(len(BLOCK)), 0)
    fill()
    assert files.free_bytes(str(folder)) == 0
    new = files.create(f"{folder}/new")
    for handle in (old, new):
        with pytest.raises(OSError, match="No space left"):
            files.write(handle, BLOCK, files.size(handle))
        with pytest.raises(OSError, match="No space left"):
            files.allocate(handle, 2 * len(BLOCK))
    files.write(old, BLOCK, 0)
    files.sync(old)
    files.close(old)
    files.close(new)
    files.rename(f"{folder}/old", f"{folder}/new")
    files.sync_directory(str(folder))
    assert (folder / "new").read_bytes() == BLOCK
    files.remove(f"{folder}/new")
