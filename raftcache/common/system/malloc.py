"""Returns freed memory to the system, which glibc seldom does by itself."""

import ctypes
from collections.abc import Callable
from functools import partial


def find_malloc_trim() -> Callable[[], None] | None:
    """Return a function that returns freed memory to the system; None without glibc."""
    try:
        return partial(ctypes.CDLL(None).malloc_trim, 0)
    except (OSError, AttributeError):
        return None
