"""Divides an operation that exceeds one chunk of a large transaction, and joins the results."""

from collections.abc import Awaitable, Callable, Iterator
from itertools import pairwise, starmap
from operator import le
from typing import Final, Protocol, get_args

from msgspec.structs import replace

from raftcache.client.raw import Condition, Item, Operation, Result, error_of
from raftcache.errors import TooLarge
from raftcache.gateway.redis.commands.collections.plans import seed
from raftcache.gateway.redis.commands.databases import end_of
from raftcache.gateway.redis.commands.effects import is_truncated, without
from raftcache.gateway.redis.commands.listing import key_count, page
from raftcache.gateway.redis.commands.plans import Results
from raftcache.limits import RANGE_LIMIT_MAX, TRANSACTION_KEYS_MAX
from raftcache.store.collections.actions import (
    ELEMENTS_MAX,
    Acknowledge,
    Count,
    Pop,
    PopRandom,
    Push,
    Put,
    PutScores,
    Ranks,
    Remove,
    RemoveRange,
)
from raftcache.store.collections.work import elements_per_chunk

from .element_reads import Collected, Reader, check_size, elements_bytes
from .large_deliveries import Divisible, execute_in_pieces

KEYS_PER_CHUNK: Final = 1_000
"""How many keys one request compares, lists or flushes."""

_IN_ORDER_FACTOR: Final = 4
"""How many times as many members a piece of a sorted set has, if their scores are in order.

Such members share the pages of the score tree, so the estimate of their work is much too high. And
the more members a piece has, the more of them share a page of the member tree.
"""

_LISTS: Final = ("elements", "members", "values", "scores")
_ELEMENT_BYTES: Final = 20
_CONDITION_BYTES: Final = 48
"""The encoding overhead of an element and of a condition in a request."""


class PieceExecutor(Protocol):
    """Executes the pieces of an operation. Nobody else changes their keys in between."""

    chunk_bytes: int
    room_bytes: int | None
    """What is left of the reply's soft limit, or None if the results must be complete."""

    async def execute_one(self, operation: Operation) -> Result:
        """Send one operation in a separate request, and return its result."""

    async def execute_all(self, operations: list[Operation]) -> Results:
        """Return the results of any operations."""


async def execute_divided(transaction: PieceExecutor, operation: Operation) -> Result:
    """Execute an oversized operation in pieces, and combine their results into one result."""
    divide = _DIVIDERS.get(type(operation.get("action"))) or _DIVIDERS.get(operation["op"])
    if divide is None or "target" in operation:
        return await transaction.execute_one(operation)
    return await divide(transaction, operation)


async def _execute_group(transaction: PieceExecutor, group: Operation) -> Result:
    conditions = group.get("compare", [])
    sizes = [_CONDITION_BYTES + _names_bytes(condition) for condition in conditions]
    for piece in _pieces(sizes, KEYS_PER_CHUNK, transaction.chunk_bytes):
        result = await transaction.execute_one(group | {"compare": conditions[piece], "do": []})
        if not result.get("succeeded"):
            return result
    return {"ok": True, "succeeded": True, "results": await transaction.execute_all(group["do"])}


def _names_bytes(condition: Condition) -> int:
    """Return the length of a condition's key, and of the name with which it compares."""
    return len(condition["key"]) + (len(condition["to"]) if type(condition["to"]) is bytes else 0)


async def _write_elements(transaction: PieceExecutor, operation: Operation) -> Result:
    action = operation["action"]
    lists = {name: items for name in _LISTS if (items := getattr(action, name, None))}
    lengths = [map(len, items) for name, items in lists.items() if name != "scores"]
    sizes = [_ELEMENT_BYTES + size for size in map(sum, zip(*lengths, strict=True))]
    count = updated = 0
    count_max = elements_per_chunk(operation["type"])
    if "scores" in lists and all(starmap(le, pairwise(lists["scores"]))):
        count_max = _members_in_order()
    for piece in _pieces(sizes, count_max, transaction.chunk_bytes):
        smaller = replace(action, **{name: items[piece] for name, items in lists.items()})
        result = await transaction.execute_one(operation | {"action": smaller})
        if not result["ok"]:
            return result
        count += result["count"]
        updated += result["updated"]
    return result | {"count": count, "updated": updated}


def _members_in_order() -> int:
    return min(ELEMENTS_MAX, _IN_ORDER_FACTOR * elements_per_chunk("zset"))


def _pieces(sizes: list[int], count_max: int, bytes_max: int) -> Iterator[slice]:
    """Split items of these sizes into pieces. Only a single item may exceed the limits."""
    start = used = 0
    for position, size in enumerate(sizes):
        used += size
        if position > start and (used > bytes_max or position - start >= count_max):
            yield slice(start, position)
            start, used = position, size
    if sizes:
        yield slice(start, None)


async def _remove_range(transaction: PieceExecutor, operation: Operation) -> Result:
    if operation["type"] != "zset":  # Trimming a stream takes little work, and has its own limit.
        return await transaction.execute_one(operation)
    action = operation["action"]
    assert isinstance(action, RemoveRange), "see _DIVIDERS"
    removed = 0
    action = replace(action, limit=_members_in_order())
    while True:
        # The nodes refuse a bare removal whose estimate exceeds a chunk, but execute a group whole.
        group: Operation = {"op": "group", "compare": [], "do": [operation | {"action": action}]}
        result = await transaction.execute_one(group)
        result = result["results"][0] if result["ok"] else result
        removed += result.get("count", 0)
        if not result.get("more"):
            return result | {"count": removed}
        action = _remaining_removal(action, result["count"])


def _remaining_removal(action: RemoveRange, count: int) -> RemoveRange:
    """Return the action that continues a range removal after ``count`` removed elements."""
    ranks = action.selection
    if not isinstance(ranks, Ranks):
        return action
    first = ranks.first + count if ranks.first < 0 else ranks.first
    last = ranks.last if ranks.last < 0 else ranks.last - count
    return replace(action, selection=Ranks(first, last))


async def _pop(transaction: PieceExecutor, operation: Operation) -> Result:
    action = operation["action"]
    assert isinstance(action, Pop | PopRandom), "see _DIVIDERS"
    popped = Collected()
    removed = 0
    count_max = elements_per_chunk(operation["type"])
    while True:
        smaller = replace(action, count=min(action.count - removed, count_max))
        if isinstance(smaller, PopRandom):
            smaller = replace(smaller, seed=seed())
        result = await transaction.execute_one(operation | {"action": smaller})
        if is_truncated([result]) and smaller.count > 1:
            count_max = max(1, smaller.count // 4)
            continue
        if not result["ok"]:
            return result
        earlier_bytes = popped.size
        popped.add(result)
        check_size(popped.size)
        removed += result["count"]
        if removed == action.count or not result["length"]:
            return popped.result | {"count": removed}
        if popped.size - earlier_bytes < transaction.chunk_bytes:
            count_max = min(2 * count_max, elements_per_chunk(operation["type"]))


async def _change_pending(transaction: PieceExecutor, operation: Operation) -> Result:
    return await execute_in_pieces(
        transaction.execute_one, operation, transaction.chunk_bytes, transaction.room_bytes
    )


async def _read_elements(transaction: PieceExecutor, operation: Operation) -> Result:
    counted = await transaction.execute_one(operation | {"action": Count()})
    if not counted["ok"]:
        return counted

    async def request(read: Operation) -> Result:
        return _succeeded(await transaction.execute_one(read))

    reader = Reader(request, operation, 0, transaction.chunk_bytes, transaction.room_bytes)
    return await reader.read(operation["action"])


async def _list_keys(transaction: PieceExecutor, operation: Operation) -> Result:
    """List keys. A limit of ``RANGE_LIMIT_MAX`` means all keys."""
    if operation.get("limit") != RANGE_LIMIT_MAX:
        return await transaction.execute_one(operation)
    items: list[Item] = []
    size = 0
    operation = operation | {"limit": KEYS_PER_CHUNK}
    while True:
        result = _succeeded(await transaction.execute_one(operation))
        items += result["items"]
        size += elements_bytes(result)
        check_size(size)
        if not result["more"]:
            return result | {"items": items, "count": len(items)}
        operation = operation | {"after": items[-1]["key"]}


async def _delete_range(transaction: PieceExecutor, operation: Operation) -> Result:
    options = without(operation, "prefix")
    prefix = start = operation["prefix"]
    if _succeeded(await transaction.execute_one(key_count(prefix)))["count"] > TRANSACTION_KEYS_MAX:
        raise too_many_keys(TRANSACTION_KEYS_MAX)
    deleted = 0
    while True:
        listed = _succeeded(await transaction.execute_one(page(prefix, KEYS_PER_CHUNK, start)))
        end = listed["items"][-1]["key"] if listed["more"] else end_of(prefix)
        result = _succeeded(await transaction.execute_one(options | {"start": start, "end": end}))
        deleted += result["deleted"]
        if not listed["more"]:
            return {**result, "deleted": deleted}
        start = end


def too_many_keys(limit: int) -> TooLarge:
    """Return the error for a transaction that would change too many keys."""
    return TooLarge(
        f"at most {limit} keys can change at once: change fewer in each call", is_write=True
    )


def _succeeded(result: Result) -> Result:
    if not result["ok"]:
        raise error_of(result)
    return result


_DIVIDERS: Final[dict[object, Callable[[PieceExecutor, Operation], Awaitable[Result]]]] = {
    "group": _execute_group,
    "collection_read": _read_elements,
    "range": _list_keys,
    "delete_range": _delete_range,
    RemoveRange: _remove_range,
    **dict.fromkeys((Pop, PopRandom), _pop),
    **dict.fromkeys((Push, Put, PutScores, Remove, Acknowledge), _write_elements),
    **dict.fromkeys(get_args(Divisible), _change_pending),
}
"""The functions that split an operation, keyed by action type or operation name."""
