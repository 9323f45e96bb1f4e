"""Checks the reads of near caches against the changes that their keys have had.

Each read shows some revision of the store. That revision must be at least that of:

- every write that was acknowledged more than ``max_age`` before the read began;
- every earlier write of the key through the same near cache;
- every change that an earlier read of the same near cache has shown, of any key.

A value is written only once, but a key can be missing many times. Then the earliest time that fits
is assumed, which asks the least of later reads.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Literal

import msgspec

_rev = attrgetter("rev")


class Change(msgspec.Struct, frozen=True, gc=False):
    """A change of a key. A value of None: it was deleted, or has expired."""

    rev: int
    key: str
    value: str | None


class NearCacheCall(msgspec.Struct, frozen=True, gc=False):
    """A call of a near cache that has succeeded. Times are seconds since the start of the load."""

    op: Literal["get", "set", "delete"]
    key: str
    value: str | None
    began_s: float
    ended_s: float
    rev: int = 0
    """The revision of a ``set``."""


class _Checker:
    def __init__(
        self, changes: Sequence[Change], sets: list[NearCacheCall], max_age_s: float
    ) -> None:
        self._max_age_s = max_age_s
        self._changes: defaultdict[str, list[Change]] = defaultdict(list)
        for change in changes:
            self._changes[change.key].append(change)
        sets.sort(key=attrgetter("ended_s"))
        self._ended_s = [call.ended_s for call in sets]
        self._acknowledged = [0, *accumulate((call.rev for call in sets), max)]

    def violations(self, name: str, calls: Sequence[NearCacheCall]) -> Iterator[str]:
        """Yield a sentence for each read of one near cache that breaks a guarantee."""
        shown = 0
        own = defaultdict[str, int](int)
        for call in calls:
            if call.op != "get":
                own[call.key] = call.rev or self._since(call, self._rev_at(call.began_s)) or 0
                continue
            bounds = {
                "no write has stored that": 0,
                "that is older than its own write": own[call.key],
                f"that was out of date for more than {self._max_age_s:g} s": self._rev_at(
                    call.began_s - self._max_age_s
                ),
                "an earlier read had shown a later state": shown,
            }
            since = self._since(call, max(bounds.values()))
            if since is not None:
                shown = max(shown, since)
                continue
            why = next(why for why, rev in bounds.items() if self._since(call, rev) is None)
            value = "nothing" if call.value is None else call.value
            yield f"get {call.key} by {name} at {call.began_s:.3f} s returned {value}, but {why}"

    def _rev_at(self, seconds: float) -> int:
        """Return the highest revision that was acknowledged before a moment."""
        return self._acknowledged[bisect_left(self._ended_s, seconds)]

    def _since(self, call: NearCacheCall, rev: int) -> int | None:
        """Return the first revision of the first time, at ``rev`` or later, with a call's value."""
        changes = self._changes[call.key]
        later = bisect_right(changes, rev, key=_rev)
        if later == 0 and call.value is None:
            return 0
        places = range(max(0, later - 1), len(changes))
        return next((changes[at].rev for at in places if changes[at].value == call.value), None)


def check_near_caches(
    changes: Sequence[Change], calls: Mapping[str, Sequence[NearCacheCall]], max_age_s: float
) -> list[str]:
    """Return the violations. ``calls`` has the calls of each near cache, one after the other."""
    sets = [call for own in calls.values() for call in own if call.op == "set"]
    checker = _Checker(changes, sets, max_age_s)
    return [found for name, own in calls.items() for found in checker.violations(name, own)]
