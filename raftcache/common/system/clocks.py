"""Monotonic clocks in seconds, which freezegun and time-machine do not change.

``monotonic_s`` may stop while the host is suspended. ``since_boot_s`` continues.
"""

import sys
import time
from collections.abc import Callable
from functools import partial

monotonic_s: Callable[[], float]
since_boot_s: Callable[[], float]

if sys.platform == "win32":
    from importlib.util import module_from_spec

    # freezegun may already have changed the module `time`, so this takes a new copy. It also
    # searches all modules for that function, but does not look into a `partial`.
    # Before Python 3.13, `time.monotonic` has steps of 16 ms on Windows.
    assert time.__spec__ is not None, "it was imported"
    monotonic_s = since_boot_s = partial(module_from_spec(time.__spec__).perf_counter)
else:
    monotonic_s = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    since_boot_s = partial(
        time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
    )
