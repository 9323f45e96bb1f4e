"""Finds the smallest run that fails in the same way.

Any change of the profile changes the order of events. So each attempt is made with a few salts:
other random events with the same profile.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from .profile import CALM
from .profiles import NEVER_BYTES
from .run import Outcome, RunOptions, run_seed

RUNS_MAX = 600
SALTS = 3
"""How many salts each attempt gets."""
_PROBABILITIES = ("loss", "duplicate", "reorder", "bulk_loss", "slow_disk")
_UNIMPORTANT: tuple[dict[str, Any], ...] = (
    dict.fromkeys(_PROBABILITIES, 0),
    *({name: 0} for name in _PROBABILITIES),
    {"steady_disk_us": 0, "steady_link_us": 0},
    {"clock_rates": [1000]},
    {"snapshot_log_bytes": NEVER_BYTES},
    *(
        {name: list(getattr(CALM, name))}
        for name in ("turn_us", "disk_us", "delay_us", "job_us", "think_us")
    ),
)
"""Settings that may not matter for the failure."""


def signature(failure: str | None) -> str:
    """Return a failure without its node and numbers, so that failures with one cause are equal."""
    rule = re.sub(r"^n\d+: ", "", failure or "").partition(":")[0]
    return re.sub(r"[\d\W_]+", " ", rule)[:80]


@dataclass
class Shrunk:
    """The smallest failing run that was found, and the search for a smaller one."""

    outcome: Outcome
    options: RunOptions
    """The options of the smallest run so far."""
    go_on: Callable[[], bool]
    runs: int = 0
    """How many runs the search took."""

    def simplify(self) -> None:
        """Try each simplification once."""
        events = self.outcome.profile.events
        if self.outcome.events < events:
            self._try({"events": self.outcome.events})
        events = self.outcome.profile.events
        self._try_first("events", [events // 8, events // 4, events // 2])
        self._drop("points")
        self._drop("aims")
        for effect in sorted(set(self.outcome.profile.aim_effects)):
            if self.outcome.profile.aims and len(self.outcome.profile.aim_effects) > 1:
                self._try({"aim_effects": [effect]})
        self._drop("strikes")
        if not self.outcome.strikes:
            self._try({"faults": []})
        for change in _UNIMPORTANT:
            self._try(change)
        self._try_first("clients", [1, 2, 4])
        self._try_first("cache_clients", [0, 1])
        self._try_first("gateways", [1])
        self._drop("workers")
        self._try_first("learners", [0, 1])
        self._try_first("nodes", [1, 2, 3, 4])
        for operation in sorted(set(self.outcome.profile.mix)):
            rest = [other for other in self.outcome.profile.mix if other != operation]
            if rest:
                self._try({"mix": rest})

    def may_go_on(self) -> bool:
        """Return whether there may be another run."""
        return self.runs < RUNS_MAX and self.go_on()

    def _try_first(self, name: str, values: list[int]) -> None:
        """Keep the first of these lower values with which the run still fails."""
        present = getattr(self.outcome.profile, name)
        for value in values:
            if value < present and self._try({name: value}):
                return

    def _drop(self, name: str) -> None:
        """Leave out all crash points, aims, faults or workers, then halves, then single ones."""

        def present() -> list[Any]:
            if name == "strikes":
                return [number for number, _ in self.outcome.strikes]
            return list(getattr(self.outcome.profile, name))

        size = len(present())
        while size >= 1:
            position = 0
            while position < len(present()) and self.may_go_on():
                values = present()
                if not self._try({name: values[:position] + values[position + size :]}):
                    position += size
            size //= 2

    def _try(self, change: dict[str, Any]) -> bool:
        """Keep a change if the run still fails in the same way."""
        changes = {**self.options.changes, **change}
        profile = msgspec.to_builtins(self.outcome.profile)
        if all(profile[name] == value for name, value in change.items()):
            return False
        for salt in dict.fromkeys([self.options.salt, *range(SALTS)]):
            if not self.may_go_on():
                return False
            self.runs += 1
            options = msgspec.structs.replace(self.options, changes=changes, salt=salt)
            outcome = run_seed(self.outcome.seed, options)
            if signature(outcome.failure) == signature(self.outcome.failure):
                self.options = options
                self.outcome = outcome
                return True
        return False


def shrink(
    failed: Outcome, options: RunOptions, go_on: Callable[[], bool] = lambda: True
) -> Shrunk:
    """Simplify a failing run.

    Args:
        failed: its outcome.
        options: its options.
        go_on: called before each run; False ends the search.
    """
    search = Shrunk(failed, options, go_on)
    before = None
    while before != search.options and search.may_go_on():
        before = search.options
        search.simplify()
    return search
