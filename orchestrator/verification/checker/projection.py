"""Splits a history by key, because the search looks at one key at a time.

An operation on several keys (a transaction, a range, a fence) becomes one operation on each key,
with the same call and return. ``revisions`` checks that they took effect together. Expiry becomes a
delete without a known outcome. The result allows every linearization of the whole history.
"""

from collections.abc import Iterable

import msgspec

from .expiry import Lifetimes
from .history import (
    COMPOUND,
    DERIVING,
    ON_COLLECTIONS,
    Arguments,
    Compare,
    Operation,
    Result,
    Text,
    executed,
)
from .model import bytes_of

_SINGLE = frozenset({"get", "set", "delete", "incr", "expire", *DERIVING, *ON_COLLECTIONS})


def by_key(operations: Iterable[Operation], early_ms: int = 0) -> dict[Text, list[Operation]]:
    """Return the operations on each key.

    Args:
        operations: a whole history, simplified.
        early_ms: keys may expire this much before their TTL ends.
    """
    found: dict[Text, list[Operation]] = {}
    several: list[Operation] = []
    lifetimes = Lifetimes(early_ms)
    for operation in operations:
        op = operation.op
        args = operation.args
        if op in _SINGLE:
            of_key = found.setdefault(operation.key, [])
            if op != "expire" or operation.outcome == "ok":
                of_key.append(operation)
            lifetimes.note(operation.key, op, args, operation)
            if args.fence is not None and operation.outcome == "ok":
                several.append(operation)
        else:
            several.append(operation)
            lifetimes.note_session(operation)
            for part in (*args.then, *args.otherwise):
                found.setdefault(part.key, [])
                lifetimes.note(part.key, part.op, part.args, operation)
            for compare in args.compare:
                found.setdefault(compare.key, [])
    for operation in several:
        _take_apart(operation, found)
    for ending in lifetimes.endings(found):
        found[ending.key].append(ending)
    return {key: of_key for key, of_key in found.items() if of_key}


def _take_apart(operation: Operation, found: dict[Text, list[Operation]]) -> None:
    fence = operation.args.fence
    if fence is not None and operation.outcome == "ok" and fence.key in found:
        found[fence.key].append(_exists(operation, fence.key))
    if operation.op == "delete_range" and operation.outcome != "failed":
        for key in [key for key in found if is_within(key, operation.args)]:
            found[key].append(_deleted(operation, key))
    elif operation.op in COMPOUND and operation.outcome == "ok":
        _add_parts(operation, found, succeeded=bool(operation.result.succeeded))
    elif operation.op == "txn" and operation.outcome == "unknown":
        _add_parts(operation, found, succeeded=True)
        _add_parts(operation, found, succeeded=False)


def _exists(operation: Operation, key: Text) -> Operation:
    """Return the condition on the fence's key, as an operation: the key existed."""
    return msgspec.structs.replace(
        operation, op="expire", key=key, args=Arguments(), result=Result(found=True)
    )


def _deleted(operation: Operation, key: Text) -> Operation:
    """Return the effect of a deleted range on one key."""
    nothing = operation.outcome == "ok" and operation.result.count == 0
    result = Result(deleted=False) if nothing else Result()
    return msgspec.structs.replace(operation, op="delete", key=key, args=Arguments(), result=result)


def is_within(key: Text, args: Arguments) -> bool:
    """Return whether a key is in the range of a ``delete_range``."""
    name = bytes_of(key)
    if args.prefix is not None:
        return name.startswith(bytes_of(args.prefix))
    return bytes_of(args.start or "") <= name and (args.end is None or name < bytes_of(args.end))


def _add_parts(
    operation: Operation, found: dict[Text, list[Operation]], *, succeeded: bool
) -> None:
    """Add to each key the comparisons, reads and changes of one branch of a transaction."""
    args = operation.args
    result = operation.result
    branch = args.then if succeeded else args.otherwise
    if succeeded:
        implied = [each for compare in args.compare for each in _implied(compare, found)]
        args = msgspec.structs.replace(args, compare=(*args.compare, *implied))
    compared = {compare.key for compare in args.compare}
    for key in dict.fromkeys([*(part.key for part in branch), *sorted(compared, key=bytes_of)]):
        # If a comparison failed, and there are several keys, it may have been another key's.
        believed = succeeded or compared == {key}
        compares = (
            [condition for condition in args.compare if condition.key == key] if believed else []
        )
        chosen = [number for number, part in enumerate(branch) if part.key == key]
        parts = tuple(branch[number] for number in chosen)
        if not parts and not compares:
            continue
        results = tuple(result.results[number] for number in chosen) if result.results else ()
        own = Arguments(compare=tuple(compares), then=parts)
        done = Result(succeeded=True, results=results)
        projected = msgspec.structs.replace(operation, op="txn", key=key, args=own, result=done)
        revision = (
            _last_revision(projected) if operation.op == "group" else revision_of(result.results)
        )
        answer = Result(succeeded=succeeded, results=results, mod_rev=revision)
        found[key].append(msgspec.structs.replace(projected, result=answer))


def _implied(compare: Compare, keys: Iterable[Text]) -> list[Compare]:
    """Return what a condition on a range that has held says about each of its keys."""
    if compare.field != "count":
        return []
    span = Arguments(start=compare.key, end=compare.end)
    within = [key for key in keys if is_within(key, span)]
    if (compare.cmp, compare.to) in {("=", 0), ("<", 1)} or compare.max_create_rev == 0:
        return [Compare(key=key, field="exists", to=False) for key in within]
    if compare.cmp == "=" and compare.to == len(within):
        return [Compare(key=key, field="exists", to=True) for key in within]
    return []


def _last_revision(part: Operation) -> int | None:
    """Return the revision of a group's last change of one key: each change has its own."""
    changes = [
        single for single in executed(part) if single.mutates and single.result.deleted is not False
    ]
    return changes[-1].result.mod_rev if changes else None


def revision_of(results: Iterable[Result]) -> int | None:
    """Return the revision of a transaction's changes, if a result has it. Reads have others."""
    return next(
        (result.mod_rev for result in results if result.found is None and result.mod_rev), None
    )
