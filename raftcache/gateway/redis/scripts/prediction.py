"""Predicts from recent runs what to prefetch and which scripts will conflict.

A wrong prediction only costs time.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from .messages import Details, Script
from .steps import Step

DETAILED_RUNS: Final = 16
"""After a run has needed metadata or pages of its keys, this many runs prefetch them."""
BARRIER_RUNS: Final = 32
"""After a conflict, this many runs that declare one of the same keys begin with a write barrier."""
_CONTENDED_MAX: Final = 10_000
_WRITERS_MAX: Final = 10_000
SCORE_MIN: Final = 5
SCORE_MAX: Final = 8
"""An undeclared key is prefetched if its score is at least ``SCORE_MIN``.

The score rises by two for each run that reads the key, and falls by one for each other run.
"""
_RECURRING_MAX: Final = 64
"""The limit for the remembered sets of declared keys, and for the undeclared keys of each set."""


class Predictor:
    """The prefetch and conflict prediction of one gateway."""

    def __init__(self) -> None:
        self._stats_runs = 0
        self._pages_runs = 0
        self._barrier_runs: dict[bytes, int] = {}
        self._writers: set[str] = set()
        """The digests of the scripts that have written."""
        self._scores: dict[frozenset[bytes], dict[bytes, int]] = {}
        self.barrier_seconds = 0.0
        """The duration of the last run that had a conflict or a write barrier."""

    def details(self) -> Details:
        """Return whether the next run should prefetch metadata and pages."""
        return Details(self._stats_runs > 0, self._pages_runs > 0)

    def note_details(self, used: Details) -> None:
        """Learn what a run has needed."""
        self._stats_runs = DETAILED_RUNS if used.stats else self._stats_runs - 1
        self._pages_runs = DETAILED_RUNS if used.pages else self._pages_runs - 1

    def recurring(self, declared: frozenset[bytes]) -> list[bytes]:
        """Return the undeclared keys that a run with these declared keys will probably read."""
        scores = self._scores.get(declared, {})
        return [key for key, score in scores.items() if score >= SCORE_MIN]

    def note_undeclared(self, declared: frozenset[bytes], used: set[bytes]) -> None:
        """Record the undeclared keys that a run with these declared keys has read.

        Runs without declared keys are ignored. They have no initial read to which a prefetch could
        be added, so a wrong guess would cost an extra request.
        """
        before = self._scores.pop(declared, {})
        if not (before or used) or not 0 < len(declared) <= _RECURRING_MAX:
            return
        scores = Counter({key: score - 1 for key, score in before.items()})
        for key in used:
            scores[key] = min(before.get(key, 0) + 2, SCORE_MAX)
        self._scores[declared] = dict((+scores).most_common(_RECURRING_MAX))
        if len(self._scores) > _RECURRING_MAX:
            del self._scores[next(iter(self._scores))]

    def note_writers(self, steps: Iterable[Step]) -> None:
        """Record the steps of the transactions that have written."""
        if len(self._writers) > _WRITERS_MAX:
            self._writers.clear()
        self._writers.update([step.task.digest for step in steps if isinstance(step.task, Script)])

    def expects_write(self, step: Step) -> bool:
        """Return whether a step is a write command, or a script that has written before."""
        task = step.task
        return step.may_write and (not isinstance(task, Script) or task.digest in self._writers)

    def note_conflict(self, declared: Iterable[bytes]) -> None:
        """Record that a run with these keys has conflicted with another write."""
        if len(self._barrier_runs) > _CONTENDED_MAX:
            self._barrier_runs.clear()
        self._barrier_runs.update(dict.fromkeys(declared, BARRIER_RUNS))

    def take_contended(self, declared: Iterable[bytes]) -> list[bytes]:
        """Return the declared keys that need a write barrier because of a recent conflict.

        A key needs the barrier for a limited number of runs, and this call uses up one run.
        """
        contended = list(self._barrier_runs.keys() & declared) if self._barrier_runs else []
        for key in contended:
            self._barrier_runs[key] -= 1
            if not self._barrier_runs[key]:
                del self._barrier_runs[key]
        return contended
