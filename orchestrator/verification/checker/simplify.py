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
    if _REWRITTEN.isdisjoint([operation.op, *(part.op for part in (*args.then, *args.otherwise))]):
        yield operation
        return
    done = [single for single in executed(operation) if single.outcome != "failed"]
    parts = [part for single in done for part in _rewritten(single, copied)]
    if operation.op not in COMPOUND or operation.outcome != "ok":
        yield from (replace(part, args=replace(part.args, fence=args.fence)) for part in parts)
        return
    yield from (part for part in parts if part.op == "mark")
    parts = [part for part in parts if part.op != "mark"]
    keys: set[Text] = set()
    flat = []
    for step in parts:
        # A condition may name a revision that only existed within the group.
        own = replace(step.args, if_mod_rev=None) if step.key in keys else step.args
        flat.append(Part(op=step.op, key=step.key, args=own))  # type: ignore[arg-type]
        keys.add(step.key)
    result = replace(operation.result, results=tuple(part.result for part in parts))
    args = replace(args, then=tuple(flat), otherwise=tuple(flat))
    yield replace(operation, args=args, result=result)


def _rewritten(operation: Operation, copied: _CopiedValues) -> Iterator[Operation]:
    args = operation.args
    result = operation.result
    if operation.op == "copy":
        yield from _copy(operation, copied.get((operation.client, operation.call_ns, args.target)))
    elif operation.op != "set_deadline":
        # An empty value at an offset changes nothing, and creates no key.
        if operation.op != "append" or args.value != "" or args.offset is None:
            yield operation
    elif result.changed is False:
        if args.if_ttl is None and args.only is None:
            yield _as(operation, "get", operation.key, found=False)
    elif args.ttl_ms is not None and args.ttl_ms <= 0:
        yield _as(operation, "delete", operation.key, deleted=result.changed)
    else:
        yield replace(operation, op="expire", result=Result(found=result.changed))


def _copy(operation: Operation, value: Text | None) -> Iterator[Operation]:
    args = operation.args
    result = operation.result
    source = operation.key
    target = operation.args.target
    if result.found is False or (result.copied is False and args.replace):
        yield _as(operation, "get", source, found=False)
    elif result.copied is False or source == target:
        yield from (_as(operation, "expire", key, found=True) for key in (source, target))
    else:
        if value is None:
            yield _as(operation, "expire", source, found=True)
        else:
            yield _as(operation, "get", source, found=True, value=value)
        if args.move:
            yield _as(operation, "delete", source, deleted=result.copied)
        args = replace(args, target=source)
        yield replace(operation, key=target, args=args, result=Result(value=value))


def _as(operation: Operation, op: Any, key: Text, **result: Any) -> Operation:
    return replace(operation, op=op, key=key, args=Arguments(), result=Result(**result))


def _copied_values(operations: Sequence[Operation]) -> _CopiedValues:
    """Return the values that were read after a copy, while no other write was in progress."""
    singles = [single for operation in operations for single in executed(operation)]
    targets = {single.args.target for single in singles if single.op == "copy"}
    events: dict[Text, list[tuple[int, bool, Operation]]] = defaultdict(list)
    for single in singles:
        key = single.args.target if single.op == "copy" else single.key
        if key not in targets or single.outcome == "failed" or single.result.copied is False:
            continue
        if single.op == "get" and single.outcome == "ok" and single.result.found:
            events[key].append((single.return_ns or 0, True, single))
        elif single.op in {"set", "incr", *DERIVING}:
            events[key].append((single.call_ns, False, single))
    values: _CopiedValues = {}
    for key, of_key in events.items():
        last = None
        busy_until = -math.inf
        for _, is_read, single in sorted(of_key, key=lambda event: event[:2]):
            if not is_read:
                last = single if single.op == "copy" and busy_until < single.call_ns else None
                ends = (single.return_ns or 0) if single.outcome == "ok" else math.inf
                busy_until = max(busy_until, ends)
            elif last is not None and busy_until < single.call_ns:
                values.setdefault((last.client, last.call_ns, key), single.result.value)
    return values
