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

WATCH_TOKENS_MAX = 10_000
"""If more keys are marked, some lose their marks."""


class _Changes:
    """The times of the operations that changed one key, or may have."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        singles = [single for operation in operations for single in singles_of(operation)]
        writes = [single for single in singles if single.op != "get" and single.outcome != "failed"]
        writes.sort(key=lambda write: write.call_ns)
        self._calls = [write.call_ns for write in writes]
        ends = (returned(write) if write.outcome == "ok" else math.inf for write in writes)
        self._last_ends = [-math.inf, *accumulate(ends, max)]
        certain = (
            returned(write) if _has_changed(write) else math.inf for write in reversed(writes)
        )
        self._first_ends = list(accumulate(certain, min, initial=math.inf))[::-1]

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
    answered = [
        operation
        for operation in operations
        if operation.op == "mark" and operation.outcome == "ok"
    ]
    for operation in sorted(answered, key=returned):
        marks[operation.key].append(operation)
        if (other := first.setdefault(operation.result.mark, operation)).key != operation.key:
            yield breach(f"two keys were given the mark {operation.result.mark}", other, operation)
    changes = {key: _Changes(keys.get(key, ())) for key in marks}
    all_kept = (
        len({operation.key for operation in operations if operation.op == "mark"})
        <= WATCH_TOKENS_MAX
    )
    for operation, key, mark, has_it in _observations(operations):
        if key not in marks:
            continue
        if has_it and mark in first and changes[key].certain_between(first[mark], operation):
            yield breach(
                f"a key still had mark {mark} after a change", first[mark], operation, key=key
            )
        position = bisect_left(marks[key], operation.call_ns, key=returned)
        last = marks[key][position - 1]
        differs = position > 0 and (last.result.mark == mark) is not has_it
        if differs and all_kept and not changes[key].possible_between(last, operation):
            yield breach(
                f"a key lost mark {last.result.mark} without a change", last, operation, key=key
            )


def _observations(operations: Sequence[Operation]) -> Iterator[tuple[Operation, Text, int, bool]]:
    """Yield the answers that show whether a key has a mark, with the key and the mark."""
    for operation in operations:
        if operation.outcome != "ok":
            continue
        if operation.result.mark is not None:
            yield operation, operation.key, operation.result.mark, True
        held = bool(operation.result.succeeded)
        for test in operation.args.compare if held or len(operation.args.compare) == 1 else ():
            if test.field == "mark" and test.cmp in {"=", "!="} and isinstance(test.to, int):
                yield operation, test.key, test.to, held is (test.cmp == "=")


def _has_changed(operation: Operation) -> bool:
    new_ttl = (
        operation.op == "expire" and operation.result.found and operation.args.ttl_ms is not None
    )
    return operation.outcome == "ok" and bool(
        operation.op in {"set", "incr", *DERIVING} or operation.result.deleted or new_ttl
    )
