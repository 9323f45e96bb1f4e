"""Counts the writes of a history: acknowledged, lost, unknown, applied twice.

The counts explain a run; the verdict is that of ``linearizability``. ``lost`` and ``twice`` count
only what the last read of a key proves, so they are never too high. Both are 0 in every
linearizable history.
"""

from collections.abc import Sequence

import msgspec

from .history import DERIVING, UNCHANGING, History, Operation, Text, number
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
    """Certainly without effect: a failed condition, or no leader in time."""
    twice: int = 0
    """Changes of keys beyond all writes that can have taken effect."""
    unread: int = 0
    """Keys that were not read after their last write, so that nothing is known of it."""
    unknown_applied: int = 0
    """Unknown writes that took effect, as far as the number of changes shows it."""


class Summary(msgspec.Struct, frozen=True):
    """The writes, and the keys with lost ones."""

    writes: Writes
    lost_keys: tuple[Text, ...]


def summarize(history: History) -> Summary:
    """Count the writes of a history."""
    outcomes = [one.outcome for one in history.operations if one.op not in UNCHANGING]
    keys = by_key(simplify(history.operations))
    counts = {key: _count(of_key) for key, of_key in keys.items()}
    return Summary(
        Writes(
            acknowledged=outcomes.count("ok"),
            unknown=outcomes.count("unknown"),
            refused=outcomes.count("failed"),
            lost=sum(one.lost for one in counts.values()),
            twice=sum(one.twice for one in counts.values()),
            unread=sum(one.unread for one in counts.values()),
            unknown_applied=sum(one.unknown_applied for one in counts.values()),
        ),
        tuple(key for key, one in counts.items() if one.lost),
    )


def _count(operations: Sequence[Operation]) -> Writes:
    """Count the writes of one key that its last read proves to be lost or applied twice."""
    writes = [one for one in operations if one.op in _STORING and one.outcome == "ok"]
    reads = [one for one in operations if one.op == "get" and one.outcome == "ok"]
    if not reads:
        return Writes(unread=bool(writes))
    last = max(reads, key=lambda one: one.call_ns)
    before = [one for one in writes if (one.return_ns or 0) < last.call_ns]
    unread = len(before) < len(writes)
    if not last.result.found:
        deletes = [one for one in operations if one.op in {"delete", "txn"} and one.mutates]
        lost = sum(not any(_may_follow(delete, one) for delete in deletes) for one in before)
        return Writes(lost=lost, unread=unread)
    mod_rev, changes = last.result.mod_rev, last.result.key_version
    lost = _lost_increments(operations, before, number(last.result.value))
    if mod_rev is not None:
        lost = max(lost, sum((one.result.mod_rev or 0) > mod_rev for one in before))
    changing = [one for one in operations if one.mutates]
    if changes is None or any(one.op not in {"set", "incr"} for one in changing):
        return Writes(lost=lost, unread=unread)  # a deletion restarts the count of changes
    possible = [one for one in changing if one.call_ns <= (last.return_ns or one.call_ns)]
    unknown = sum(one.outcome == "unknown" for one in possible)
    return Writes(
        lost=max(lost, len(before) - changes),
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
    changes = [one for one in operations if one.mutates]
    if total is None or any(one.op != "incr" or one.args.by <= 0 for one in changes):
        return 0
    missing = sum(one.args.by for one in writes) - total
    lost = 0
    for by in sorted((one.args.by for one in writes), reverse=True):
        if missing <= 0:
            break
        missing -= by
        lost += 1
    return lost
