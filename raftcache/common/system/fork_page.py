"""A page of memory that shows, without a system call, whether the process has forked."""

import mmap
import os
import sys
from contextlib import suppress
from functools import partial
from typing import Final

_MADV_WIPEONFORK: Final = 18


def map_fork_page() -> tuple[mmap.mmap, bool]:
    """Return a private page, and whether it is certain that no child process gets its content."""
    if sys.platform == "win32":  # Windows has no fork.
        return mmap.mmap(-1, mmap.PAGESIZE), True
    page = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
    if sys.platform == "linux":
        with suppress(OSError):  # before Linux 4.14, and in some sandboxes
            page.madvise(_MADV_WIPEONFORK)
            return page, True
    # A fork in C does not run this function.
    os.register_at_fork(after_in_child=partial(_wipe, page))
    return page, False


def _wipe(page: mmap.mmap) -> None:
    page[:] = bytes(len(page))
