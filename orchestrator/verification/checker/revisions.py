"""Finds contradictions across keys, by revisions, which order all changes of the store.

The search looks at one key at a time. This module checks that a transaction took effect in all its
keys at once, that a fence held at that moment, and that sessions lived for their TTL. It uses only
revisions and times in answers, so each sentence names two or three answers of which one is wrong.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

import msgspec

from .expiry import MS, Lifetimes
from .history import COMPOUND, UNCHANGING, Operation, Text, executed
from .projection import revision_of


class Breach(msgspec.Struct, frozen=True):
    """Answers that contradict each other."""

    key: Text
    sentence: str
    operations: tuple[Operation, ...]


class _Change(msgspec.Struct, frozen=True):
    """A change of some keys, with the revision in its answer."""

    revision: int
    operation: Operation


def find_breaches(operations: Sequence[Operation], early_ms: int) -> Iterator[Breach]:
    """Yield the contradictions."""
    changes = sorted(_changes(operations), key=lambda change: change.revision)
    yield from _shared(changes)
    yield from _out_of_order(changes)
    yield from _interrupted(operations, changes)
    if any(operation.op in COMPOUND for operation in operations):
        yield from _torn(operations, _by_key(changes))
    if any(operation.args.fence is not None for operation in operations):
        yield from _unfenced(operations)
    yield from _sessions(operations, early_ms)


def _changes(operations: Sequence[Operation]) -> Iterator[_Change]:
    for whole in operations:
        for operation in executed(whole) if whole.op == "group" else (whole,):
            if operation.outcome != "ok" or operation.op in UNCHANGING:
                continue
            result = operation.result
            revision = result.mod_rev or revision_of(result.results)
            if revision:
                yield _Change(revision, operation)


def _interrupted(operations: Sequence[Operation], changes: Sequence[_Change]) -> Iterator[Breach]:
    """No other change comes between the changes of a group."""
    for group in (operation for operation in operations if operation.op == "group"):
        for before, after in pairwise(_changes([group])):
            other = _next(changes, before.revision)
            if other is not None and other.revision != after.revision:
                yield breach(
                    f"revision {other.revision} came between revisions {before.revision} and "
                    f"{after.revision} of a group",
                    other.operation,
                    group,
                )


def _shared(changes: Sequence[_Change]) -> Iterator[Breach]:
    """Each revision belongs to one operation, and a transaction has one revision."""
    for before, change in pairwise(changes):
        if before.revision == change.revision:
            yield breach(
                f"two operations were told the same revision, {change.revision}",
                before.operation,
                change.operation,
            )
    for change in changes:
        told = {
            result.mod_rev
            for result in change.operation.result.results
            if result.found is None and result.mod_rev
        }
        if len(told) > 1:
            yield breach(
                f"one transaction changed keys at several revisions, {sorted(told)}",
                change.operation,
            )


def _out_of_order(changes: Sequence[_Change]) -> Iterator[Breach]:
    """An operation that returned before another was sent has the lower revision."""
    first: _Change | None = None
    for change in reversed(changes):
        if first is not None and returned(first.operation) < change.operation.call_ns:
            yield breach(
                f"revision {first.revision} was told before the change was sent that was given "
                f"revision {change.revision}",
                first.operation,
                change.operation,
            )
        if first is None or returned(change.operation) < returned(first.operation):
            first = change


def _by_key(changes: Sequence[_Change]) -> dict[Text, list[_Change]]:
    """Return the changes of each key, sorted by revision."""
    found: dict[Text, list[_Change]] = {}
    for change in changes:
        whole = change.operation
        writes = [single for single in executed(whole) if single.mutates and single.op != "delete"]
        for key in dict.fromkeys(
            single.key for single in (writes if whole.op == "txn" else [whole])
        ):
            found.setdefault(key, []).append(change)
    return found


def _torn(operations: Sequence[Operation], known: dict[Text, list[_Change]]) -> Iterator[Breach]:
    """A transaction sees all of its keys at one revision."""
    for operation in operations:
        if operation.op not in COMPOUND or operation.outcome != "ok":
            continue
        seen = dict(_seen(operation))
        own = revision_of(operation.result.results)
        moment = max([*seen.values(), (own or 1) - 1], default=0)
        for key, revision in seen.items():
            newer = _next(known.get(key, []), revision)
            if newer is not None and newer.revision <= moment:
                yield breach(
                    f"a transaction at revision {moment} or later saw revision {revision} of a "
                    f"key that had been changed at revision {newer.revision}",
                    newer.operation,
                    operation,
                    key=key,
                )
        if own is not None and any(revision >= own for revision in seen.values()):
            yield breach(f"a transaction of revision {own} saw what came after it", operation)


def _seen(operation: Operation) -> Iterator[tuple[Text, int]]:
    """Yield the revisions that a transaction saw before its own changes, with their keys."""
    changed: set[Text] = set()
    for part in executed(operation):
        if (
            part.op == "get"
            and part.result.found
            and part.result.mod_rev
            and part.key not in changed
        ):
            yield part.key, part.result.mod_rev
        elif part.op not in UNCHANGING:
            changed.add(part.key)
    for compare in operation.args.compare if operation.result.succeeded else ():
        if compare.field == "mod_rev" and compare.cmp == "=" and compare.to:
            yield compare.key, int(compare.to)  # type: ignore[arg-type]  # a number


def _next(changes: Sequence[_Change], revision: int) -> _Change | None:
    """Return the first change after a revision."""
    position = bisect_right(changes, revision, key=lambda change: change.revision)
    return changes[position] if position < len(changes) else None


def _unfenced(operations: Sequence[Operation]) -> Iterator[Breach]:
    """No fenced write takes effect after the fence's key was created again."""
    created: dict[Text, list[_Change]] = {}
    for operation in operations:
        for key, revision in _creations(operation):
            created.setdefault(key, []).append(_Change(revision, operation))
    for of_key in created.values():
        of_key.sort(key=lambda change: change.revision)
    for operation in operations:
        fence = operation.args.fence
        if fence is None or operation.outcome != "ok":
            continue
        moment = operation.result.mod_rev or revision_of(operation.result.results)
        if moment is None:
            continue
        newer = _next(created.get(fence.key, []), fence.create_rev)
        if moment <= fence.create_rev:
            yield breach(
                f"a write of revision {moment} was done behind a fence that was created later, at "
                f"{fence.create_rev}",
                operation,
            )
        elif newer is not None and newer.revision < moment:
            yield breach(
                f"a write of revision {moment} was done behind a fence of {fence.create_rev}, "
                f"though its key was created anew at {newer.revision}",
                newer.operation,
                operation,
            )


def _creations(operation: Operation) -> Iterator[tuple[Text, int]]:
    """Yield the revisions at which keys were created, with the keys."""
    if operation.outcome != "ok":
        return
    for single in executed(operation):
        result = single.result
        if single.op == "set" and result.created and result.mod_rev:
            yield single.key, result.mod_rev
        elif single.op == "get" and result.found and result.create_rev:
            yield single.key, result.create_rev


def _sessions(operations: Sequence[Operation], early_ms: int) -> Iterator[Breach]:
    """Sessions live for their TTL, end once, and have unique ids."""
    lifetimes = Lifetimes(early_ms)
    for operation in operations:
        lifetimes.note_session(operation)
    for number, session in sorted(lifetimes.sessions.items()):
        if len(session.opened) > 1:
            yield breach(f"two sessions have the number {number}", *session.opened[:2])
        end_ns = session.end_ns(early_ms * MS)
        for gone in session.gone:
            closed = any(close.call_ns <= returned(gone) for close in session.closes)
            if end_ns is not None and not closed and returned(gone) < end_ns:
                left_ms = (end_ns - returned(gone)) // MS
                yield breach(
                    f"session {number} had ended at least {left_ms} ms before its time", gone
                )
        ended = [*session.gone, *(close for close in session.closes if close.outcome == "ok")]
        ended_ns = min(map(returned, ended), default=None)
        for kept in session.kept:
            if ended_ns is not None and kept.call_ns > ended_ns:
                yield breach(f"session {number} was kept alive after its end", kept)


def returned(operation: Operation) -> int:
    """Return the time of the answer, or of the call if there was none."""
    return operation.call_ns if operation.return_ns is None else operation.return_ns


def breach(sentence: str, *operations: Operation, key: Text | None = None) -> Breach:
    """Return a contradiction; by default its key is that of the last operation."""
    of = operations[-1]
    if key is None:
        key = of.key
        if of.args.fence is not None and not key:
            key = of.args.fence.key
    who = ", ".join(
        f"{operation.op} by {operation.client} at {operation.node or 'a node'}"
        for operation in operations
    )
    return Breach(key, f"{sentence} ({who})", operations)
