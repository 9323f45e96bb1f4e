"""What the last runs of scripts tell about the next ones. A wrong guess only costs time."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from .messages import Details

DETAILED_RUNS: Final = 16
"""After a run has needed more of keys than their values, this many fetch that at once."""
HELD_RUNS: Final = 32
"""After a conflict, this many runs with one of the same declared keys begin with a hold."""
_CONTENDED_MAX: Final = 10_000
SCORE_MIN: Final = 5
SCORE_MAX: Final = 8
"""An undeclared key gains two for each run that reads it, and loses one for each that does not.
From the first number on, it is fetched with the declared keys."""
_RECURRING_MAX: Final = 64
"""For how many sets of declared keys such keys are remembered, and how many for each."""


class Forecast:
    """The guesses of one gateway."""

    def __init__(self) -> None:
        self._stats_runs = 0
        self._pages_runs = 0
        self._held_runs: dict[bytes, int] = {}
        self._scores: dict[frozenset[bytes], dict[bytes, int]] = {}
        self.held_seconds = 0.0
        """The duration of the last run that had a conflict or a hold."""

    def details(self) -> Details:
        """Return what the next run will need of its keys."""
        return Details(self._stats_runs > 0, self._pages_runs > 0)

    def note_details(self, used: Details) -> None:
        """Learn what a run has needed."""
        self._stats_runs = DETAILED_RUNS if used.stats else self._stats_runs - 1
        self._pages_runs = DETAILED_RUNS if used.pages else self._pages_runs - 1

    def recurring(self, declared: frozenset[bytes]) -> list[bytes]:
        """Return the other keys that a run will probably read if it begins with these."""
        scores = self._scores.get(declared, {})
        return [key for key, score in scores.items() if score >= SCORE_MIN]

    def note_undeclared(self, declared: frozenset[bytes], used: set[bytes]) -> None:
        """Learn which other keys a run has read that began with these.

        Without declared keys, a wrong guess would cost a request of its own.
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

    def note_conflict(self, declared: Iterable[bytes]) -> None:
        """Learn that a run with these keys has lost against another write."""
        if len(self._held_runs) > _CONTENDED_MAX:
            self._held_runs.clear()
        self._held_runs.update(dict.fromkeys(declared, HELD_RUNS))

    def take_contended(self, declared: Iterable[bytes]) -> list[bytes]:
        """Return the keys of a run that will probably lose without a hold, and count that run."""
        contended = [*self._held_runs.keys() & declared] if self._held_runs else []
        for key in contended:
            self._held_runs[key] -= 1
            if not self._held_runs[key]:
                del self._held_runs[key]
        return contended
