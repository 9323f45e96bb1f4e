"""``HSCAN``, ``SSCAN`` and ``ZSCAN``, which return members in bytewise order.

A cursor is a number that refers to the position in that order where the next page begins. A member
that exists throughout a scan is returned exactly once, despite concurrent writes.
"""

from functools import partial
from itertools import chain, compress
from typing import Final

from raftcache.client.raw import Condition, Result
from raftcache.common.text.prefixes import common_prefix
from raftcache.gateway.redis.commands.command import ONE_KEY, READ, Command, Execution, Needs
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.listing import cursor_in, scan_options
from raftcache.gateway.redis.commands.plans import Arguments, Plan, Results
from raftcache.gateway.redis.resp.replies import LimitError, Reply, ReplyError
from raftcache.store.collections.actions import ELEMENTS_MAX, CollectionType, Members, Slice
from raftcache.store.model.records import prefix_end

from .plans import error_if_found, members, reading

WHOLE_MAX: Final = 128
WHOLE_ITEM_BYTES: Final = 64
"""As in Redis, a scan returns a whole collection in one reply if it has at most ``WHOLE_MAX``
elements, and no item is longer than ``WHOLE_ITEM_BYTES``."""
WHOLE_BYTES: Final = 32 * 1024
"""An upper bound for the memory of a collection within these two limits."""


def scan(
    kind: CollectionType, database: Database, arguments: Arguments, count_min: int = 0
) -> Plan:
    """``HSCAN key cursor [MATCH pattern] [COUNT count]``, and the same for other types."""
    key = database.lookup(arguments[1])
    cursor = cursor_in(arguments[2])
    cursors = database.context.cursors
    try:
        pattern, count, _ = scan_options(arguments[3:], (b"MATCH", b"COUNT"), count_min)
        start = max(pattern.prefix, cursors.use(cursor) if cursor else b"")
    except LimitError:
        raise
    except ReplyError as error:
        return error_if_found(key, kind, error, [b"0", []])
    count = min(count, ELEMENTS_MAX)

    def reply(results: Results) -> Reply:
        is_whole = len(results) > 1 and _is_whole(results[1])
        page = results[1]["results"] if is_whole else results
        names = members(page)
        end = len(names) if is_whole else len(names) - 1 if page[0].get("more") else count
        following = cursors.add(_between(*names[end - 1 : end + 1]), cursor) if names[end:] else 0
        found = compress(_elements(page, end), map(pattern.matches, names[:end]))
        return [b"%d" % following, list(chain.from_iterable(found))]

    selection = Members(start, prefix_end(pattern.prefix), high_open=True)
    plan = reading(key, kind, Slice(selection, limit=count + 1), reply)
    if not cursor and count < WHOLE_MAX:
        is_small: Condition = {"key": key, "field": "size", "cmp": "<", "to": WHOLE_BYTES}
        whole = reading(key, kind, Slice(selection, limit=WHOLE_MAX), reply)
        plan.operations.append({"op": "group", "compare": [is_small], "do": whole.operations})
    return plan


def _is_whole(group: Result) -> bool:
    """Return whether a scan's first read found a collection small enough for a single reply."""
    if not (group["succeeded"] and group["results"][0]["ok"]):
        return False
    [result] = group["results"]
    items = chain(result.get("members") or (), result.get("values") or ())
    return result["length"] <= WHOLE_MAX and all(len(item) <= WHOLE_ITEM_BYTES for item in items)


def _between(last: bytes, following: bytes) -> bytes:
    """Return the shortest prefix of ``following`` that sorts after ``last``."""
    return following[: len(common_prefix([last, following])) + 1]


def _elements(results: Results, count: int) -> list[tuple[bytes, ...]]:
    columns = [members(results)]
    if values := results[0].get("values"):
        columns.append(values)
    if scores := results[0].get("scores"):
        columns.append([b"%.17g" % score for score in scores])
    return list(zip(*(column[:count] for column in columns), strict=True))


def scan_row(name: str, kind: CollectionType) -> Command:
    """Return the entry of the command table for ``HSCAN``, ``SSCAN`` or ``ZSCAN``."""
    return Command(
        name,
        -3,
        READ,
        *ONE_KEY,
        partial(scan, kind),
        Execution.ELEMENT_SCAN,
        needs=Needs.ELEMENT_CURSOR,
    )
