"""Returns freed memory to the system.

Freed blocks lie between used blocks, so glibc returns few of them by itself. Values of other sizes
then use the gaps only in part, and the process grows although its data does not. Returning the gaps
takes about 0.1 ms for each megabyte, during which other threads can't allocate more than a few
hundred bytes, and using them again takes time too. So it is done only when there is a reason, and
in the worker thread, because ctypes releases the interpreter lock.
"""

import os

from raftcache.common.system.malloc import find_malloc_trim
from raftcache.common.system.process_state import sample

GROWTH_BYTES = 16 * 1024 * 1024
"""By how much a process above its limit must have grown before it tries again."""


class MemoryRelease:
    """Returns freed memory of this process. Without glibc, it does nothing."""

    def __init__(self) -> None:
        self._trim = find_malloc_trim()
        self._left_bytes = 0

    def __call__(self, limit_bytes: int) -> None:
        """Return freed memory if the process has more than this; 0: in any case."""
        if self._trim is None:
            return
        if not limit_bytes or _resident_bytes() > max(limit_bytes, self._left_bytes + GROWTH_BYTES):
            self._trim()
            self._left_bytes = _resident_bytes()


def _resident_bytes() -> int:
    seen = sample(os.getpid())
    return 0 if seen is None else seen.resident_bytes
