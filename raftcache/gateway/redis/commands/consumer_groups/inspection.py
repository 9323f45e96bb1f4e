"""``XPENDING`` and ``XINFO``."""

from itertools import starmap
from typing import Any, Final

from raftcache.client.raw import Result
from raftcache.gateway.redis.commands.collections.plans import error_if_found
from raftcache.gateway.redis.commands.collections.stream_arguments import (
    BLOCK_ENTRIES,
    closed_range,
)
from raftcache.gateway.redis.commands.collections.streams import entries_in, shown_id
from raftcache.gateway.redis.commands.command import NO_KEYS, ONE_KEY, READ, Command, Execution
from raftcache.gateway.redis.commands.databases import Database, unix_ms
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, Results, integer
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, Reply, ReplyError
from raftcache.store.collections.actions import (
    Action,
    CountPending,
    DescribeStream,
    ListConsumers,
    ListGroupDetails,
    ListGroups,
    ListPending,
    Ranks,
    Slice,
)
from raftcache.store.collections.consumer_groups.rows import ConsumerRow, GroupRow, StreamRow

from .plans import (
    NO_SUCH_KEY,
    checked_name,
    help_plan,
    key_of_subcommand,
    no_group,
    no_key_or_group,
    on_stream,
    subcommand_syntax,
)

_DEFAULT_COUNT: Final = 10
_HELP: Final = (
    b"XINFO <subcommand> describes a stream:",
    b"STREAM key [FULL [COUNT count]]: its counters; with FULL also its entries and groups",
    b"GROUPS key: its consumer groups",
    b"CONSUMERS key group: the consumers of one group",
)
_SUBCOMMANDS: Final = {b"CONSUMERS": 4, b"GROUPS": 3, b"HELP": 2, b"STREAM": -3}
_ENDS: Final = (Slice(Ranks(0, 0)), Slice(Ranks(-1, -1)))


def xpending(database: Database, arguments: Arguments) -> Plan:
    """``XPENDING key group [[IDLE min-idle-time] start end count [consumer]]``."""
    key, group = database.lookup(arguments[1]), checked_name(arguments[2])
    missing = no_key_or_group(arguments[1], group)
    if len(arguments) == 3:
        actions = CountPending(group), ListConsumers(group)
        return on_stream(key, actions, _pending_summary, lambda _: missing)
    return on_stream(key, [_listing(group, arguments[3:])], _pending_entries, lambda _: missing)


def _listing(group: bytes, words: Arguments) -> ListPending:
    if not 3 <= len(words) <= 6:
        raise ReplyError(SYNTAX_ERROR)
    min_idle_ms = 0
    if words[0].upper() == b"IDLE":
        min_idle_ms, words = max(integer(words[1]), 0), words[2:]
        if len(words) < 3:
            raise ReplyError(SYNTAX_ERROR)
    limit = max(integer(words[2]), 0)
    start, end = closed_range(*words[:2])
    consumer = checked_name(words[3]) if len(words) > 3 else None
    return ListPending(group, start, limit, end, consumer, min_idle_ms)


def _pending_summary(results: Results) -> Reply:
    counted, listed = results
    if not counted["count"]:
        return [0, None, None, NULL_ARRAY]
    consumers = starmap(ConsumerRow, listed["rows"])
    owners = [[each.name, b"%d" % each.pending] for each in consumers if each.pending]
    return [counted["count"], *map(shown_id, counted["members"]), owners]


def _pending_entries(results: Results) -> Reply:
    return [[shown_id(entry_id), *rest] for entry_id, *rest in results[0]["rows"]]


def xinfo(database: Database, arguments: Arguments) -> Plan:
    """``XINFO subcommand key ...``."""
    subcommand = arguments[1].upper()
    if subcommand == b"HELP":
        return help_plan(_HELP)
    key = database.lookup(arguments[2])

    def if_unmet(unmet: str) -> Reply:
        return no_group(*arguments[2:4]) if unmet == "no_group" else ReplyError(NO_SUCH_KEY)

    if subcommand == b"GROUPS":
        return on_stream(key, [ListGroups()], _groups, if_unmet)
    if subcommand == b"CONSUMERS":
        return on_stream(key, [ListConsumers(checked_name(arguments[3]))], _consumers, if_unmet)
    if len(arguments) == 3:
        return on_stream(key, [DescribeStream(), *_ENDS], _stream, if_unmet)
    try:
        return on_stream(key, _full_reads(arguments), _full_stream, if_unmet)
    except ReplyError as error:
        return error_if_found(key, "stream", error.detached(), ReplyError(NO_SUCH_KEY))


def _groups(results: Results) -> Reply:
    return [
        {b"name": row.name, b"consumers": row.consumers, b"pending": row.pending, **_progress(row)}
        for row in starmap(GroupRow, results[0]["rows"])
    ]


def _progress(group: GroupRow) -> dict[bytes, Reply]:
    return {
        b"last-delivered-id": shown_id(group.last_id),
        b"entries-read": group.entries_read,
        b"lag": group.lag,
    }


def _consumers(results: Results) -> Reply:
    return [
        {b"name": row.name, b"pending": row.pending, b"idle": row.idle_ms}
        for row in starmap(ConsumerRow, results[0]["rows"])
    ]


def _counters(described: Result) -> dict[bytes, Reply]:
    """Return the first fields of ``XINFO STREAM``. The sizes of the radix tree are estimates."""
    row = StreamRow(*described["rows"][0])
    blocks = -(-described["length"] // BLOCK_ENTRIES)
    return {
        b"length": described["length"],
        b"radix-tree-keys": blocks,
        b"radix-tree-nodes": blocks + 1,
        b"last-generated-id": shown_id(described["last_id"]),
        b"max-deleted-entry-id": shown_id(row.max_deleted_id),
        b"entries-added": row.entries_added,
        b"recorded-first-entry-id": shown_id(row.first_id),
    }


def _stream(results: Results) -> Reply:
    described, first, last = results
    return {
        **_counters(described),
        b"groups": StreamRow(*described["rows"][0]).groups,
        b"first-entry": next(iter(entries_in(first)), None),
        b"last-entry": next(iter(entries_in(last)), None),
    }


def _full_reads(arguments: Arguments) -> list[Action]:
    options = [option.upper() for option in arguments[3:5]]
    if options == [b"FULL"]:
        count = _DEFAULT_COUNT
    elif options == [b"FULL", b"COUNT"] and len(arguments) == 6:
        count = integer(arguments[5])
    else:
        raise subcommand_syntax(arguments)
    limit = _DEFAULT_COUNT if count < 0 else count or None
    entries = Slice(Ranks(), limit=limit)
    return [DescribeStream(), entries, ListGroups(), ListGroupDetails(pending_max=limit)]


def _full_stream(results: Results) -> Reply:
    described, entries, listed, details = results
    groups: dict[bytes, dict[bytes, Any]] = {
        row.name: {
            b"name": row.name,
            **_progress(row),
            b"pel-count": row.pending,
            b"pending": [],
            b"consumers": [],
        }
        for row in starmap(GroupRow, listed["rows"])
    }
    _add_details(groups, [detail for detail in details["rows"] if detail[1] in groups])
    return {
        **_counters(described),
        b"entries": entries_in(entries),
        b"groups": list(groups.values()),
    }


def _add_details(groups: dict[bytes, dict[bytes, Any]], details: list[Any]) -> None:
    """Add consumers and pending entries to their groups. Idle times become Unix times."""
    now_ms = unix_ms()
    owned: dict[tuple[bytes, bytes], list[Reply]] = {}
    for kind, group, row in details:
        if kind == "consumer":
            name, pending, idle_ms = row
            consumer = {b"name": name, b"seen-time": now_ms - idle_ms, b"pel-count": pending}
            consumer[b"pending"] = owned[group, name] = []
            groups[group][b"consumers"].append(consumer)
            continue
        entry_id, name, idle_ms, deliveries = row
        delivery = now_ms - idle_ms, deliveries
        if kind == "owned":
            owned[group, name].append([shown_id(entry_id), *delivery])
        else:
            groups[group][b"pending"].append([shown_id(entry_id), name, *delivery])


ROWS: Final = (
    Command(
        "xinfo",
        -2,
        READ,
        *NO_KEYS,
        xinfo,
        Execution.ELEMENT_READ,
        subcommands=_SUBCOMMANDS,
        find_keys=key_of_subcommand,
    ),
    Command("xpending", -3, READ, *ONE_KEY, xpending, Execution.ELEMENT_READ),
)
