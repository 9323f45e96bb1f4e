"""Makes the plans of commands on collections, and replies that several of them share."""

import random
from collections.abc import Callable, Sequence

from raftcache.client.raw import Operation, Result
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import Arguments, Plan, Results
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, Pairs, Reply, ReplyError
from raftcache.store.collections.actions import (
    CollectionType,
    Count,
    Pop,
    ReadAction,
    Sample,
    WriteAction,
)

from .arguments import sample_size


def reading(
    key: bytes, kind: CollectionType | None, action: ReadAction, reply: Callable[[Results], Reply]
) -> Plan:
    """Return the plan that reads a collection. A type of None accepts any collection."""
    return Plan([{"op": "collection_read", "key": key, "type": kind, "action": action}], reply)


def writing(
    key: bytes,
    kind: CollectionType,
    action: WriteAction,
    reply: Callable[[Results], Reply],
    fields: Operation | None = None,
) -> Plan:
    """Return the plan that changes a collection. ``fields`` are added to its operation."""
    operation: Operation = {"op": "collection", "key": key, "type": kind, "action": action}
    return Plan([operation | fields if fields else operation], reply)


def error_if_found(key: bytes, kind: CollectionType, error: ReplyError, otherwise: Reply) -> Plan:
    """Return a plan that replies with ``error`` if the key exists, and else with ``otherwise``.

    Redis validates some arguments only after it has checked the key and its type.
    """
    return reading(
        key, kind, Count(), lambda results: error if results[0]["collection_type"] else otherwise
    )


def checked(database: Database, items: Arguments) -> Arguments:
    """Return the members or values unchanged. Raise if any item is too large to store."""
    database.checked(max(items, key=len))
    return items


def seed() -> int:
    """Return a new seed, with which all nodes make the same random choice."""
    return random.getrandbits(53)


def length(results: Results) -> Reply:
    """Reply with the number of elements of the collection."""
    return results[0]["length"]


def count(results: Results) -> Reply:
    """Reply with the number of elements that were selected, added or removed."""
    return results[0]["count"]


def members(results: Results) -> list[bytes]:
    """Reply with the members or elements."""
    return results[0].get("members") or []


def first_member(results: Results) -> Reply:
    """Reply with the only member or element, or with null."""
    found = results[0].get("members")
    return found[0] if found else None


def pairs(results: Results) -> Pairs:
    """Reply with each member and its value or score."""
    result = results[0]
    second = result.get("values") or result.get("scores") or ()
    return Pairs(zip(result.get("members") or (), second, strict=True))


def size(kind: CollectionType, database: Database, arguments: Arguments) -> Plan:
    """``LLEN key``, and the same for other types."""
    return reading(database.lookup(arguments[1]), kind, Count(), length)


def random_members(
    kind: CollectionType, option: bytes | None, database: Database, arguments: Arguments
) -> Plan:
    """``HRANDFIELD key [count [option]]``, and the same for other types."""
    key = database.lookup(arguments[1])
    if len(arguments) == 2:
        return reading(key, kind, Sample(seed(), values=False), first_member)
    number, with_values = sample_size(arguments[2:], option)
    action = Sample(seed(), abs(number), repeats=number < 0, values=with_values)
    return reading(key, kind, action, pairs if with_values else members)


def pop_first(
    database: Database,
    names: Sequence[bytes],
    kind: CollectionType,
    action: Pop,
    reply: Callable[[bytes, Results], Reply],
) -> Plan:
    """Return the plan that pops from the first existing key.

    ``reply`` is called with that key's name and the results.
    """
    key, *others = map(database.lookup, names)

    def reply_if_found(results: Results) -> Reply:
        result: Result = results[0]
        if not result.get("members"):
            return NULL_ARRAY
        return reply(names[result.get("position") or 0], results)

    return writing(key, kind, action, reply_if_found, {"others": others})
