"""Limits the time of a turn, so that messages of peers are processed in time."""

from collections.abc import Callable

APPLY_MS = 10.0
"""How long a turn applies entries, and how long it answers reads. A step that has begun is
completed."""
APPLY_STEPS = 8
"""The same limit in steps, for simulations, which must not depend on a clock."""
UNINTERRUPTED_SECONDS = 1e-4
"""Shorter work has hardly waited for a processor, which saves a system call."""


class Budget:
    """The remaining time of a turn. ``clock`` returns seconds; if it is None, steps are counted."""

    def __init__(
        self, clock: Callable[[], float] | None, cpu_clock: Callable[[], float] | None = None
    ) -> None:
        self._cpu_clock = cpu_clock
        self._cpu_began = 0.0
        self._elapsed = clock or self._count
        self._unit_seconds = 1.0 if clock else APPLY_MS / 1_000 / APPLY_STEPS
        self._steps = 0
        self._began = 0.0
        self.spent_seconds = 0.0
        """The time from :meth:`begin` to the end of the last step."""

    def begin(self) -> None:
        """Start to answer reads."""
        self._began = self._elapsed()

    def begin_with_cpu_time(self) -> None:
        """Start to apply entries, or to read a slice of a snapshot."""
        if self._cpu_clock is not None:
            self._cpu_began = self._cpu_clock()
        self.begin()

    def cpu_seconds(self) -> float:
        """Return :attr:`spent_seconds` without the time in which the loop had no processor."""
        if self._cpu_clock is None or self.spent_seconds < UNINTERRUPTED_SECONDS:
            return self.spent_seconds
        return self._cpu_clock() - self._cpu_began

    def end_step(self) -> float:
        """Update and return :attr:`spent_seconds`."""
        self.spent_seconds = (self._elapsed() - self._began) * self._unit_seconds
        return self.spent_seconds

    @property
    def is_used_up(self) -> bool:
        """Whether the rest must wait for the next turn. Read it once after each step."""
        return self.end_step() >= APPLY_MS / 1_000

    def _count(self) -> float:
        self._steps += 1
        return self._steps
