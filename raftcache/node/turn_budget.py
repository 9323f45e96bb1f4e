"""Limits the time of a turn, so that messages of peers are processed in time."""

from collections.abc import Callable

APPLY_MS = 10.0
"""How long a turn applies entries, and how long it answers reads. A step that has begun is
completed."""
APPLY_STEPS = 8
"""The same limit in steps, for simulations, which must not depend on a clock."""


class Budget:
    """The remaining time of a turn. ``clock`` returns seconds; without one, steps are counted."""

    def __init__(self, clock: Callable[[], float] | None) -> None:
        self._elapsed = clock or self._count
        self._most = APPLY_MS / 1_000 if clock else APPLY_STEPS
        self._steps = 0
        self._end = 0.0

    def begin(self) -> None:
        """Start to apply entries or to answer reads."""
        self._end = self._elapsed() + self._most

    @property
    def is_used_up(self) -> bool:
        """Whether the rest must wait for the next turn. Read it once after each step."""
        return self._elapsed() >= self._end

    def _count(self) -> float:
        self._steps += 1
        return self._steps
