"""Makes glibc keep less memory that was freed."""

import ctypes
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial

_M_ARENA_MAX = -8


def use_one_arena() -> None:
    """Let all threads share their free memory, unless the user has chosen otherwise.

    Call it before any thread starts.
    """
    if "MALLOC_ARENA_MAX" not in os.environ:
        with suppress(OSError, AttributeError):
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def find_malloc_trim() -> Callable[[], None] | None:
    """Return a function that returns freed memory to the system; None without glibc."""
    try:
        return partial(ctypes.CDLL(None).malloc_trim, 0)
    except (OSError, AttributeError):
        return None
