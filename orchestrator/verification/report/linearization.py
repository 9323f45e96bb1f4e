"""Finds for each operation the earliest time at which it can have taken effect.

The revisions in the answers show the order in which the cluster applied the operations on a key. In
that order, each operation takes effect between its call and its return, and not before the previous
one. An operation for which that is impossible has no time: it contradicts the others.
"""

from collections.abc import Sequence

from ..checker.history import UNCHANGING, Operation, Text


def effect_times(operations: Sequence[Operation]) -> dict[int, int]:
    """Return the times in nanoseconds by position, for operations with a known revision."""
    by_key: dict[Text, list[tuple[int, bool, int, int]]] = {}
    for position, operation in enumerate(operations):
        revision = operation.result.mod_rev
        if operation.outcome == "ok" and revision and operation.key:
            order = (revision, operation.op in UNCHANGING, operation.call_ns, position)
            by_key.setdefault(operation.key, []).append(order)
    found: dict[int, int] = {}
    for ordered in by_key.values():
        last_ns = 0
        for _, _, call_ns, position in sorted(ordered):
            effect_ns = max(last_ns, call_ns)
            if effect_ns <= (operations[position].return_ns or effect_ns):
                found[position] = last_ns = effect_ns
    return found
