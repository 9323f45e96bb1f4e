"""Lets writes share a commit although there are reads between them.

A read that finds no room in its reply is repeated, which is wrong once a later write was applied.
So the values are measured first. The commands whose values are small then run in one request, on
condition that nobody has changed these values meanwhile.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from ....client.raw import Fields, error_of
from ....errors import RequestError, Unreachable
from ..backend import BYTES_MAX, OPERATIONS_MAX, PARTIAL_REFUSALS, Backend, Lane, Outcome
from ..commands.plans import Plan, condition

RESULT_BYTES_MAX: Final = 32 * 1024
"""The values that one commit returns. For a failover, the nodes keep twice as much of results."""

_NUMBER_BYTES: Final = 24
_KEEP_SIZE: Final = frozenset({"group", "get", "stat", "delete", "set_deadline", "incr"})
"""After these, a value is no longer than it was, or than a number."""


def candidates(steps: Iterable[object]) -> list[Plan]:
    """Return the first steps, up to the last write that may share a commit with them."""
    plans = []
    count = 0
    for step in steps:
        if not isinstance(step, Plan):
            break
        operations = [*_flattened(step.operations)]
        count += len(operations)
        if count > OPERATIONS_MAX or not all("key" in op or "do" in op for op in operations):
            break
        plans.append(step)
    return _up_to_last_write(plans)


async def execute(backend: Backend, plans: list[Plan], least: int) -> tuple[int, Outcome]:
    """Execute the first plans in one commit; return their number and their outcome.

    The number is 0, and nothing was done, unless more than ``least`` can share the commit.
    """
    keys = _read_keys(plans)
    try:
        stats = await backend.execute([{"op": "stat", "key": key} for key in keys]) if keys else []
    except PARTIAL_REFUSALS:
        return 0, []
    except RequestError as error:
        return 1, Unreachable(f"it was not sent: {error}")
    if not all(stat["ok"] for stat in stats):
        return 0, []
    found = dict(zip(keys, stats, strict=True))
    plans, result_bytes = _fitting(plans, {key: found[key].get("size") or 0 for key in keys})
    if len(plans) <= least:
        return 0, []
    unchanged = [
        condition(key, "mod_rev", found[key].get("mod_rev") or 0) for key in _read_keys(plans)
    ]
    outcome = await _commit(backend, plans, unchanged, result_bytes)
    return (0, []) if outcome is None else (len(plans), outcome)


async def _commit(
    backend: Backend, plans: list[Plan], conditions: list[Fields], result_bytes: int
) -> Outcome | None:
    """Execute plans if the conditions hold. None: they do not, or the request was refused."""
    operations = [operation for plan in plans for operation in plan.operations]
    group = {"op": "group", "compare": conditions, "do": operations}
    # It counts as full with the most results, so that merged requests keep that limit too.
    size = max(len(msgspec.msgpack.encode(group)), result_bytes * BYTES_MAX // RESULT_BYTES_MAX)
    outcome = await backend.outcome_of([group], Lane.WRITES, size)
    if isinstance(outcome, list):
        [result] = outcome
        if result["ok"]:
            return result["results"] if result["succeeded"] else None
        outcome = error_of(result)
    return None if isinstance(outcome, PARTIAL_REFUSALS) else outcome


def _fitting(plans: list[Plan], sizes: dict[bytes, int]) -> tuple[list[Plan], int]:
    """Return the first plans whose values certainly fit, and a bound for the size of these."""
    total = 0
    for position, plan in enumerate(plans):
        before = total
        for operation in _flattened(plan.operations):
            name = operation["op"]
            key = operation.get("target") or operation.get("key", b"")
            if name == "get":
                total += sizes[key] + _NUMBER_BYTES
            elif name not in _KEEP_SIZE and key in sizes:
                size = len(operation["value"]) if name == "set" else RESULT_BYTES_MAX
                sizes[key] = max(sizes[key], size)
        if total > RESULT_BYTES_MAX:
            return _up_to_last_write(plans[:position]), before
    return plans, total


def _up_to_last_write(plans: list[Plan]) -> list[Plan]:
    while plans and not plans[-1].writes:
        plans.pop()
    return plans


def _read_keys(plans: list[Plan]) -> list[bytes]:
    operations = (operation for plan in plans for operation in _flattened(plan.operations))
    return [*dict.fromkeys(op["key"] for op in operations if op["op"] == "get")]


def _flattened(operations: list[Fields]) -> Iterator[Fields]:
    for operation in operations:
        yield operation
        if "do" in operation:
            yield from _flattened(operation["do"])
