"""Keeps the pauses for garbage collection short.

The garbage collector never runs by itself. It ignores what a restart or a snapshot has
loaded, and examines the rest when the loop is idle, or after a while in any case.
"""

import gc

YOUNG_OBJECTS = 10_000
"""How many new objects justify a collection when the loop is idle."""
YOUNG_OBJECTS_MAX = 200_000
"""How many do so under load. Examining them takes about ten milliseconds."""
YOUNG_MS_MAX = 30_000
NEW_KEYS_MAX = 50_000
"""After how many new keys they are examined and then exempted from later collections.

A collection looks at each key, since lists of keys are containers: 5,000,000 take 0.2 s.
"""
OLD_MS = 10 * 60_000
"""How often long-lived objects are examined in an idle turn."""
OLD_MS_MAX = 60 * 60_000
"""How often under load."""


class GcScheduler:
    """Runs the garbage collector at ticks only, from ``now_ms`` on."""

    def __init__(self, now_ms: int) -> None:
        self._exempted_keys = 0
        self._young_ms = self._old_ms = now_ms

    def on_tick(self, now_ms: int, *, idle: bool, keys: int) -> None:
        """Collect garbage if it is time to. ``idle``: there was no input, and no request waits.

        ``keys`` is the number of keys that the node stores.
        """
        self._exempted_keys = min(self._exempted_keys, keys)
        count = gc.get_count()[0]
        is_late = now_ms - self._young_ms >= YOUNG_MS_MAX
        if keys - self._exempted_keys >= NEW_KEYS_MAX:
            self._young_ms = now_ms
            self._exempted_keys = keys
            gc.collect(1)
            gc.freeze()
        elif now_ms - self._old_ms >= (OLD_MS if idle else OLD_MS_MAX):
            self._old_ms = self._young_ms = now_ms
            gc.collect(2)
        elif count >= (YOUNG_OBJECTS if idle else YOUNG_OBJECTS_MAX) or (count and is_late):
            self._young_ms = now_ms
            gc.collect(1)


def control_garbage_collection() -> None:
    """Disable the automatic garbage collector, and exempt all present objects from collections."""
    gc.disable()
    gc.collect()
    gc.freeze()
