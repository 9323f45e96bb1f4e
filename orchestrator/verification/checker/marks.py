"""Checks that a key keeps its mark until it changes, and no longer.

Marks have no revisions, so only the times of calls and returns order them.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate

from .history import DERIVING, Operation, Text
from .model import singles_of
from .revisions import Breach, breach, returned

MARKS_MAX = 10_000
"""If more keys are marked, some lose their marks."""


class _Changes:
    """The times of the operations that changed one key, or may have."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        singles = [one for operation in operations for one in singles_of(operation)]
        writes = [one for one in singles if one.op != "get" and one.outcome != "failed"]
        writes.sort(key=lambda one: one.call_ns)
        self._calls = [one.call_ns for one in writes]
        ends = (returned(one) if one.outcome == "ok" else math.inf for one in writes)
        self._last_ends = [-math.inf, *accumulate(ends, max)]
        certain = (returned(one) if _has_changed(one) else math.inf for one in reversed(writes))
        self._first_ends = [*accumulate(certain, min, initial=math.inf)][::-1]

    def certain_between(self, first: Operation, second: Operation) -> bool:
        return self._first_ends[bisect_right(self._calls, returned(first))] < second.call_ns

    def possible_between(self, first: Operation, second: Operation) -> bool:
        return self._last_ends[bisect_right(self._calls, returned(second))] >= first.call_ns


def check_marks(
    operations: Sequence[Operation], keys: Mapping[Text, Sequence[Operation]]
) -> Iterator[Breach]:
    """Yield the contradictions. ``keys`` has the operations on each key, expiry included."""
    marks: dict[Text, list[Operation]] = defaultdict(list)
    first: dict[int | None, Operation] = {}
    answered = [one for one in operations if one.op == "mark" and one.outcome == "ok"]
    for one in sorted(answered, key=returned):
        marks[one.key].append(one)
        if (other := first.setdefault(one.result.mark, one)).key != one.key:
            yield breach(f"two keys were given the mark {one.result.mark}", other, one)
    changes = {key: _Changes(keys.get(key, ())) for key in marks}
    all_kept = len({one.key for one in operations if one.op == "mark"}) <= MARKS_MAX
    for one, key, mark, has_it in _observations(operations):
        if key not in marks:
            continue
        if has_it and mark in first and changes[key].certain_between(first[mark], one):
            yield breach(f"a key still had mark {mark} after a change", first[mark], one, key=key)
        position = bisect_left(marks[key], one.call_ns, key=returned)
        last = marks[key][position - 1]
        differs = position > 0 and (last.result.mark == mark) is not has_it
        if differs and all_kept and not changes[key].possible_between(last, one):
            yield breach(f"a key lost mark {last.result.mark} without a change", last, one, key=key)


def _observations(operations: Sequence[Operation]) -> Iterator[tuple[Operation, Text, int, bool]]:
    """Yield the answers that show whether a key has a mark, with the key and the mark."""
    for one in operations:
        if one.outcome != "ok":
            continue
        if one.result.mark is not None:
            yield one, one.key, one.result.mark, True
        held = bool(one.result.succeeded)
        for test in one.args.compare if held or len(one.args.compare) == 1 else ():
            if test.field == "mark" and test.cmp in {"=", "!="} and isinstance(test.to, int):
                yield one, test.key, test.to, held is (test.cmp == "=")


def _has_changed(one: Operation) -> bool:
    new_ttl = one.op == "expire" and one.result.found and one.args.ttl_ms is not None
    return one.outcome == "ok" and bool(
        one.op in {"set", "incr", *DERIVING} or one.result.deleted or new_ttl
    )
