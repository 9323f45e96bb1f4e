"""Lets writes share a commit although there are reads between them.

A read that does not fit in its reply is normally retried. That would be wrong once a later write of
the pipeline was applied: in ``SET a 1``, ``GET b``, ``SET b 2``, the retry would see 2. So the
sizes of the values are read first. The commands whose values are small then run in one request, on
condition that these values have hardly grown meanwhile.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from raftcache.client.raw import Condition, Operation, Result, error_of
from raftcache.errors import RequestError, Unreachable
from raftcache.gateway.redis.backend.backend import OPERATIONS_MAX, Backend
from raftcache.gateway.redis.backend.batches import PARTIAL_REFUSALS, Outcome, count_sharing
from raftcache.gateway.redis.backend.command_queue import BYTES_MAX, Lane
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.effects import flattened, is_pop, returns_string
from raftcache.gateway.redis.commands.plans import Plan
from raftcache.gateway.redis.limits import SHARED_COMMIT_READ_BYTES_MAX
from raftcache.store.collections.actions import Count, LookUp, Sample

ELEMENT_BYTES_MAX: Final = 8 * 1024 * 1024
"""The elements that one commit may return: half of what the nodes allow."""

_NUMBER_BYTES: Final = 24
_GROWTH_BYTES: Final = 1_024
_ELEMENT_BYTES: Final = 32
"""What a result may need for an element besides its bytes."""
_KEEP_SIZE: Final = frozenset(
    {"group", "get", "collection_read", "stat", "delete", "set_deadline", "incr"}
)
"""These operations never make a value longer, except up to the length of a number."""


def candidates(steps: Iterable[object]) -> list[Plan]:
    """Return the leading plans of a pipeline that may share a commit, ending with a write."""
    plans = []
    count = 0
    for step in steps:
        if not isinstance(step, Plan):
            break
        operations = list(flattened(step.operations))
        count += len(operations)
        if count > OPERATIONS_MAX or not all("key" in op or "do" in op for op in operations):
            break
        plans.append(step)
    return _up_to_last_write(plans[: count_sharing([plan.operations for plan in plans])])


async def execute(
    backend: Backend, plans: list[Plan], least: int, context: CommandContext
) -> tuple[int, Outcome]:
    """Execute the leading plans of a pipeline in one commit. Return their number and outcome.

    If no more than ``least`` plans can share the commit, nothing is executed and the number is 0.
    The same happens if a plan exceeds a limit: the nodes refuse the whole request, so the oversized
    plan can still run later as a large transaction.
    """
    keys = _read_keys(plans)
    reads: list[Operation] = [{"op": "stat", "key": key} for key in keys]
    try:
        stats = await backend.execute(reads, context) if keys else []
    except PARTIAL_REFUSALS:
        return 0, []
    except RequestError as error:
        return 1, Unreachable(f"it was not sent: {error}")
    if not all(stat["ok"] for stat in stats):
        return 0, []
    found = dict(zip(keys, stats, strict=True))
    plans, result_bytes = _fitting(plans, {key: _size_of(stat) for key, stat in found.items()})
    if len(plans) <= least:
        return 0, []
    keys = _read_keys(plans)
    small: list[Condition] = [
        {"key": key, "field": "size", "cmp": "<", "to": _grown(found[key]) + 1} for key in keys
    ]
    outcome = await _commit(backend, plans, small, result_bytes, context)
    if outcome is None or isinstance(outcome, PARTIAL_REFUSALS):
        return 0, []
    return len(plans), outcome


async def _commit(
    backend: Backend,
    plans: list[Plan],
    conditions: list[Condition],
    result_bytes: int,
    context: CommandContext,
) -> Outcome | None:
    """Execute plans if the conditions are true. Otherwise, return None."""
    operations = [operation for plan in plans for operation in plan.operations]
    group: Operation = {"op": "group", "compare": conditions, "do": operations}
    # Scale the size with the expected results, so that merged requests also keep the read limit.
    size = max(
        len(msgspec.msgpack.encode(group)), result_bytes * BYTES_MAX // SHARED_COMMIT_READ_BYTES_MAX
    )
    lane = Lane.ALONE if any(map(_copies_of_elements, flattened(operations))) else Lane.WRITES
    try:
        [result] = await backend.results_of([group], lane, size, context)
    except RequestError as error:
        return error
    if not result["ok"]:
        return error_of(result)
    return result["results"] if result["succeeded"] else None


def _grown(stat: Result) -> int:
    """Return the size to which a key may grow before the commit without failing its condition."""
    size: int = stat.get("size") or 0
    return size + size // 4 + (_GROWTH_BYTES if stat.get("type") else _NUMBER_BYTES)


def _size_of(stat: Result) -> int:
    """Return an upper bound for the result of reading a whole key.

    Each added element is assumed to have at least one byte.
    """
    size = _grown(stat)
    if not stat.get("type"):
        return size
    length: int = stat["length"] + size - stat["size"]
    return size + _ELEMENT_BYTES * length


def _fitting(plans: list[Plan], sizes: dict[bytes, int]) -> tuple[list[Plan], int]:
    """Return the leading plans whose results are sure to fit into one reply.

    Also return an upper bound for the bytes of the strings that these plans read.
    """
    total = elements = 0
    for position, plan in enumerate(plans):
        before = total
        for operation in flattened(plan.operations):
            if returns_string(operation):
                total += sizes[operation["key"]] + _NUMBER_BYTES
            elif copies := _copies_of_elements(operation):
                elements += copies * (
                    max(map(sizes.__getitem__, _keys(operation))) + _ELEMENT_BYTES
                )
            if (key := operation.get("target") or operation.get("key")) in sizes:
                sizes[key] = _size_after(operation, sizes[key])
        if total > SHARED_COMMIT_READ_BYTES_MAX or elements > ELEMENT_BYTES_MAX:
            return _up_to_last_write(plans[:position]), before
    return plans, total


def _size_after(operation: Operation, size: int) -> int:
    """Return an upper bound for the size of a key after an operation."""
    name = operation["op"]
    if name in _KEEP_SIZE:
        return size
    if name == "set":
        return max(size, len(operation["value"]))
    if name == "collection" and "target" not in operation:  # Each element has at least a byte.
        return size + (1 + _ELEMENT_BYTES) * len(msgspec.msgpack.encode(operation["action"]))
    return ELEMENT_BYTES_MAX


def _copies_of_elements(operation: Operation) -> int:
    """Return how often an operation may return each element of a collection."""
    if operation["op"] != "collection_read":
        return int(is_pop(operation))
    action = operation["action"]
    if isinstance(action, LookUp):
        return max(1, len(action.members))
    if isinstance(action, Sample) and action.repeats:
        return max(1, action.count)
    return int(not isinstance(action, Count))


def _keys(operation: Operation) -> list[bytes]:
    return [operation["key"], *operation.get("others", ())]


def _up_to_last_write(plans: list[Plan]) -> list[Plan]:
    while plans and not plans[-1].writes:
        plans.pop()
    return plans


def _read_keys(plans: list[Plan]) -> list[bytes]:
    operations = (operation for plan in plans for operation in flattened(plan.operations))
    reads = (op for op in operations if returns_string(op) or _copies_of_elements(op))
    return list(dict.fromkeys(key for op in reads for key in _keys(op)))
