"""Counts the writes of a history: acknowledged, lost, unknown, applied twice.

The counts explain a run; the verdict is that of ``linearizability``. ``lost`` and ``twice`` count
only what the last read of a key proves, so they are never too high. Both are 0 in every
linearizable history.
"""

from collections.abc import Container, Sequence

import msgspec

from .history import ANSWERS, DERIVING, ON_COLLECTIONS, UNCHANGING, History, Operation, Text, number
from .projection import by_key
from .simplify import simplify

_STORING = frozenset({"set", "incr", *DERIVING})


class Writes(msgspec.Struct, frozen=True):
    """The writes of a history."""

    acknowledged: int = 0
    lost: int = 0
    """Acknowledged, but the last read of the key proves that they are gone."""
    unknown: int = 0
    refused: int = 0
    """Certainly without effect, as with a full disk. Failed conditions do not count."""
    twice: int = 0
    """Changes of keys beyond all writes that can have taken effect."""
    unread: int = 0
    """Keys that were not read after their last write, so that nothing is known of that write."""
    unknown_applied: int = 0
    """Unknown writes that took effect, as far as the number of changes shows it."""


class Summary(msgspec.Struct, frozen=True):
    """The writes, and the keys with lost writes."""

    writes: Writes
    lost_keys: tuple[Text, ...]


def summarize(history: History, ignored: Container[Text] = ()) -> Summary:
    """Count the writes of a history. No write of an ``ignored`` key counts as lost."""
    outcomes = [
        operation.outcome
        for operation in history.operations
        if operation.op not in UNCHANGING
        and (operation.outcome != "failed" or operation.error not in ANSWERS)
    ]
    keys = by_key(simplify(history.operations))
    counts = {key: _count(of_key) for key, of_key in keys.items() if key not in ignored}
    return Summary(
        Writes(
            acknowledged=outcomes.count("ok"),
            unknown=outcomes.count("unknown"),
            refused=outcomes.count("failed"),
            lost=sum(count.lost for count in counts.values()),
            twice=sum(count.twice for count in counts.values()),
            unread=sum(count.unread for count in counts.values()),
            unknown_applied=sum(count.unknown_applied for count in counts.values()),
        ),
        tuple(key for key, count in counts.items() if count.lost),
    )


def _count(operations: Sequence[Operation]) -> Writes:
    """Count the writes of one key that its last read proves to be lost or applied twice."""
    writes = [
        operation
        for operation in operations
        if operation.op in _STORING and operation.outcome == "ok"
    ]
    reads = [
        operation for operation in operations if operation.op == "get" and operation.outcome == "ok"
    ]
    if operations[0].op in ON_COLLECTIONS:
        answered = [operation for operation in operations if operation.outcome == "ok"]
        newest = max(answered, key=lambda operation: operation.call_ns, default=None)
        return Writes(unread=newest is not None and newest.mutates)
    if not reads:
        return Writes(unread=bool(writes))
    last = max(reads, key=lambda read: read.call_ns)
    before = [write for write in writes if (write.return_ns or 0) < last.call_ns]
    unread = len(before) < len(writes)
    if not last.result.found:
        deletes = [
            operation
            for operation in operations
            if operation.op in {"delete", "txn"} and operation.mutates
        ]
        lost = sum(not any(_may_follow(delete, write) for delete in deletes) for write in before)
        return Writes(lost=lost, unread=unread)
    mod_rev = last.result.mod_rev
    changes = last.result.key_version
    lost = _lost_increments(operations, before, number(last.result.value))
    if mod_rev is not None:
        lost = max(lost, sum((write.result.mod_rev or 0) > mod_rev for write in before))
    changing = [operation for operation in operations if operation.mutates]
    if changes is None or any(change.op not in {"set", "incr"} for change in changing):
        return Writes(lost=lost, unread=unread)  # a deletion restarts the count of changes
    possible = [
        change for change in changing if change.call_ns <= (last.return_ns or change.call_ns)
    ]
    unknown = sum(change.outcome == "unknown" for change in possible)
    # Scripts that are committed together may increment a key with one change.
    least_changes = sum(write.op != "incr" for write in before)
    return Writes(
        lost=max(lost, least_changes - changes),
        twice=max(0, changes - len(possible)),
        unread=unread,
        unknown_applied=min(unknown, max(0, changes - (len(possible) - unknown))),
    )


def _may_follow(delete: Operation, write: Operation) -> bool:
    """Whether a delete may have taken effect after a write."""
    return (
        delete.outcome == "unknown" or delete.return_ns is None or delete.return_ns >= write.call_ns
    )


def _lost_increments(
    operations: Sequence[Operation], writes: Sequence[Operation], total: int | None
) -> int:
    """Count increments that are missing in the sum, for a key that is only ever added to."""
    changes = [operation for operation in operations if operation.mutates]
    if total is None or any(change.op != "incr" or change.args.by <= 0 for change in changes):
        return 0
    missing = sum(write.args.by for write in writes) - total
    lost = 0
    for by in sorted((write.args.by for write in writes), reverse=True):
        if missing <= 0:
            break
        missing -= by
        lost += 1
    return lost
