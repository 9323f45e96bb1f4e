"""Divides an action on many entries of a consumer group, and joins the results of its pieces."""

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.gateway.redis.commands.effects import is_truncated
from raftcache.store.collections.actions import AutoClaim, Claim, DeleteConsumer, Deliver
from raftcache.store.collections.work import elements_per_chunk

from .element_reads import Collected, check_size
from .soft_limits import fits_whole, has_enough

Divisible: TypeAlias = Deliver | Claim | AutoClaim | DeleteConsumer

_ID_BYTES: Final = 20
"""The encoded size of an ID in a request."""


async def execute_in_pieces(
    execute: Callable[[Operation], Awaitable[Result]],
    operation: Operation,
    chunk_bytes: int,
    room_bytes: int | None,
) -> Result:
    """Return the result of an operation. Nobody else may change its stream meanwhile.

    With ``room_bytes``, the result may have fewer entries (``soft_limits``).
    """
    collected = Collected()
    total = 0
    size = size_max = max(1, min(elements_per_chunk("stream"), chunk_bytes // _ID_BYTES))
    assert isinstance(operation["action"], Divisible), "other actions are divided elsewhere"
    action: Divisible | None = operation["action"]
    while action is not None:
        result = await execute(operation | {"action": _first_piece(action, size)})
        if is_truncated([result]) and size > 1:
            size = max(1, size // 4)
            continue
        if not result["ok"] or result["unmet"]:
            return result
        earlier_bytes = collected.size
        collected.add(result)
        check_size(collected.size)
        total += result["count"]
        action = _rest(action, size, result)
        seems_full = has_enough(room_bytes, collected.size, total, _remaining(action, result))
        if seems_full and not await fits_whole(execute, operation["key"], room_bytes):
            break
        if collected.size - earlier_bytes < chunk_bytes:
            size = min(2 * size, size_max)
    return collected.result | {"count": total}


def _remaining(rest: Divisible | None, result: Result) -> int:
    """Return how many entries the rest of an action is known to return."""
    if not isinstance(rest, Deliver):
        return 0
    available: int = result["remaining"]
    return min(rest.limit or available, available)


def _first_piece(action: Divisible, size: int) -> Divisible:
    if isinstance(action, Claim):
        return replace(action, members=action.members[:size])
    if isinstance(action, AutoClaim):
        return replace(action, examined_max=min(action.examined_max, size))
    return replace(action, limit=min(action.limit or size, size))


def _rest(action: Divisible, size: int, result: Result) -> Divisible | None:
    """Return what is left to do after the first piece of an action has had this result."""
    if isinstance(action, Claim):
        return replace(action, members=action.members[size:]) if action.members[size:] else None
    if isinstance(action, DeleteConsumer):
        return action if result["more"] else None
    limit = action.limit and action.limit - result["count"]
    cursor = result["cursor"]
    if limit == 0 or cursor is None:
        return None
    if isinstance(action, Deliver):
        rest = replace(action, limit=limit, after=action.after and cursor)
        return rest if result["remaining"] else None
    if action.examined_max <= size:
        return None
    return replace(action, start=cursor, limit=limit, examined_max=action.examined_max - size)
