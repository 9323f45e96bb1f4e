"""Rewrites copies, deadlines and groups as simpler operations, each of which has one key.

The result allows every linearization of the history:

- A ``copy`` is a read or a delete of its source, and a write of its target. Its answer has no
value, so the value is taken from a read of the target that no other write can explain.
- A ``set_deadline`` is an ``expire`` or a ``delete``.
- A ``claim_job`` is a transaction (``job_claims``).
- A ``group`` is a flat list of its operations that succeeded. If its outcome is unknown, each of
them may have taken effect without the others.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

from msgspec.structs import replace

from .history import COMPOUND, DERIVING, Arguments, Operation, Part, Result, Text, executed
from .job_claims import rewrite_claims

_REWRITTEN = frozenset({"append", "copy", "set_deadline", "group"})
_CopiedValues: TypeAlias = dict[tuple[str, int, Text], Text | None]
"""The values of copies, by client, time of the call, and target."""


def simplify(operations: Sequence[Operation]) -> list[Operation]:
    """Return the simpler operations. A ``copy`` among them has its key and target swapped."""
    copied = _copied_values(operations)
    others = [operation for operation in operations if operation.op != "claim_job"]
    simpler = [part for operation in others for part in _simplified(operation, copied)]
    return [*simpler, *rewrite_claims(operations)]


def _simplified(operation: Operation, copied: _CopiedValues) -> Iterator[Operation]:
    args = operation.args
    if _REWRITTEN.isdisjoint([operation.op, *(one.op for one in (*args.then, *args.otherwise))]):
        yield operation
        return
    done = [one for one in executed(operation) if one.outcome != "failed"]
    parts = [part for one in done for part in _rewritten(one, copied)]
    if operation.op not in COMPOUND or operation.outcome != "ok":
        yield from (replace(one, args=replace(one.args, fence=args.fence)) for one in parts)
        return
    yield from (one for one in parts if one.op == "mark")
    parts = [one for one in parts if one.op != "mark"]
    keys: set[Text] = set()
    flat = []
    for one in parts:
        # A condition may name a revision that only existed within the group.
        own = replace(one.args, if_mod_rev=None) if one.key in keys else one.args
        flat.append(Part(op=one.op, key=one.key, args=own))  # type: ignore[arg-type]
        keys.add(one.key)
    result = replace(operation.result, results=tuple(one.result for one in parts))
    args = replace(args, then=tuple(flat), otherwise=tuple(flat))
    yield replace(operation, args=args, result=result)


def _rewritten(one: Operation, copied: _CopiedValues) -> Iterator[Operation]:
    args, result = one.args, one.result
    if one.op == "copy":
        yield from _copy(one, copied.get((one.client, one.call_ns, args.target)))
    elif one.op != "set_deadline":
        # An empty value at an offset changes nothing, and creates no key.
        if one.op != "append" or args.value != "" or args.offset is None:
            yield one
    elif result.changed is False:
        if args.if_ttl is None and args.only is None:
            yield _as(one, "get", one.key, found=False)
    elif args.ttl_ms is not None and args.ttl_ms <= 0:
        yield _as(one, "delete", one.key, deleted=result.changed)
    else:
        yield replace(one, op="expire", result=Result(found=result.changed))


def _copy(one: Operation, value: Text | None) -> Iterator[Operation]:
    args, result, source, target = one.args, one.result, one.key, one.args.target
    if result.found is False or (result.copied is False and args.replace):
        yield _as(one, "get", source, found=False)
    elif result.copied is False or source == target:
        yield from (_as(one, "expire", key, found=True) for key in (source, target))
    else:
        if value is None:
            yield _as(one, "expire", source, found=True)
        else:
            yield _as(one, "get", source, found=True, value=value)
        if args.move:
            yield _as(one, "delete", source, deleted=result.copied)
        args = replace(args, target=source)
        yield replace(one, key=target, args=args, result=Result(value=value))


def _as(operation: Operation, op: Any, key: Text, **result: Any) -> Operation:
    return replace(operation, op=op, key=key, args=Arguments(), result=Result(**result))


def _copied_values(operations: Sequence[Operation]) -> _CopiedValues:
    """Return the values that were read after a copy, while no other write was in progress."""
    singles = [one for operation in operations for one in executed(operation)]
    targets = {one.args.target for one in singles if one.op == "copy"}
    events: dict[Text, list[tuple[int, bool, Operation]]] = defaultdict(list)
    for one in singles:
        key = one.args.target if one.op == "copy" else one.key
        if key not in targets or one.outcome == "failed" or one.result.copied is False:
            continue
        if one.op == "get" and one.outcome == "ok" and one.result.found:
            events[key].append((one.return_ns or 0, True, one))
        elif one.op in {"set", "incr", *DERIVING}:
            events[key].append((one.call_ns, False, one))
    values: _CopiedValues = {}
    for key, of_key in events.items():
        last, busy_until = None, -math.inf
        for _, is_read, one in sorted(of_key, key=lambda event: event[:2]):
            if not is_read:
                last = one if one.op == "copy" and busy_until < one.call_ns else None
                ends = (one.return_ns or 0) if one.outcome == "ok" else math.inf
                busy_until = max(busy_until, ends)
            elif last is not None and busy_until < one.call_ns:
                values.setdefault((last.client, last.call_ns, key), one.result.value)
    return values
