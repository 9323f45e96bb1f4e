"""The monotonic clock that all deadlines refer to. No other part of the client reads a clock.

The cluster keeps the real time while a program's tests use freezegun or time-machine. So this
avoids ``time.monotonic``, which freezegun replaces. Neither changes the clocks that are read here.
"""

from typing import Final

from raftcache.common.system import clocks

now_s: Final = clocks.monotonic_s
"""Return the time in seconds."""
since_boot_s: Final = clocks.since_boot_s
"""Return the seconds of another clock, which continues while the host is suspended."""


def now_ms() -> float:
    """Return the time in milliseconds."""
    return now_s() * 1_000


def left_s(deadline_ms: float) -> float:
    """Return the seconds until a deadline in milliseconds. An event loop may have another clock."""
    return max(0.0, deadline_ms - now_ms()) / 1_000


def left(deadline: float) -> float:
    """Return the seconds until a deadline, which is in seconds."""
    return max(0.0, deadline - now_s())
