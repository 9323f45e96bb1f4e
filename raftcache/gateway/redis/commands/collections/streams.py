"""The commands for streams. An entry's fields and values are stored as one MessagePack list."""

from functools import partial
from typing import Final

import msgspec

from raftcache.client.raw import Result
from raftcache.gateway.redis.commands.command import (
    NO_KEYS,
    ONE_KEY,
    READ,
    WRITE,
    Command,
    Execution,
)
from raftcache.gateway.redis.commands.databases import Database, unix_ms
from raftcache.gateway.redis.commands.plans import (
    SYNTAX_ERROR,
    Arguments,
    Plan,
    Results,
    integer,
    wrong_arity,
)
from raftcache.gateway.redis.commands.waits import BlockingRead
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, NestedMap, Reply, ReplyError
from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.store.collections.actions import AddEntry, Members, Remove, Slice
from raftcache.store.collections.streams import unpack_id

from .plans import count, error_if_found, reading, size, writing
from .stream_arguments import (
    FIRST_ID,
    WriteOptions,
    by_id,
    entry_id,
    new_id,
    read_options,
    read_start,
)

_ADD_ERRORS: Final = {
    "id_too_small": "ERR The ID specified in XADD is equal or smaller than the target stream top"
    " item",
    "ids_exhausted": "ERR The stream has exhausted the last possible ID, unable to add more items",
}
_NO_ENTRIES: Final = Slice(Members(), limit=0)

_pack_fields: Final = msgspec.msgpack.Encoder().encode
_unpack_fields: Final = msgspec.msgpack.Decoder().decode


def xadd(database: Database, arguments: Arguments) -> Plan:
    """``XADD key [NOMKSTREAM] [trimming] id field value [field value ...]``."""
    options = WriteOptions(arguments[2:], adds=True)
    wanted, *fields = options.rest or [b"*"]
    time_ms, sequence = (unix_ms(), None) if wanted == b"*" else new_id(wanted)
    trim = options.trimming(sum(map(len, fields[1::2])))
    if not fields or len(fields) % 2:
        raise wrong_arity(arguments)
    if time_ms == sequence == 0:
        raise ReplyError("ERR The ID specified in XADD must be greater than 0-0")
    database.checked(max(fields, key=len))
    value = database.checked(_pack_fields(fields), STREAM_ENTRY_EXTRA_BYTES)
    action = AddEntry(value, time_ms, sequence, wanted == b"*", options.if_exists, trim)
    return writing(database.key(arguments[1]), "stream", action, _added_id)


def _added_id(results: Results) -> Reply:
    result = results[0]
    if unmet := result.get("unmet"):
        return ReplyError(_ADD_ERRORS[unmet])
    return shown_id(result["last_id"]) if result["count"] else None


def shown_id(stored_id: bytes) -> bytes:
    """Return an ID as Redis writes it."""
    return b"%d-%d" % unpack_id(stored_id)


def xtrim(database: Database, arguments: Arguments) -> Plan:
    """``XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]``."""
    options = WriteOptions(arguments[2:], adds=False)
    if options.rest:
        raise ReplyError(SYNTAX_ERROR)
    action = options.trimming(is_required=True)
    assert action is not None
    return writing(database.lookup(arguments[1]), "stream", action, count)


def xdel(database: Database, arguments: Arguments) -> Plan:
    """``XDEL key id [id ...]``."""
    key = database.lookup(arguments[1])
    try:
        return writing(key, "stream", Remove(list(map(entry_id, arguments[2:]))), count)
    except ReplyError as error:
        return error_if_found(key, "stream", error, 0)


def xrange(database: Database, arguments: Arguments, *, reverse: bool = False) -> Plan:
    """``XRANGE key start end [COUNT count]``, and ``XREVRANGE key end start [COUNT count]``."""
    key = database.lookup(arguments[1])
    selection = by_id(arguments[3], arguments[2]) if reverse else by_id(*arguments[2:4])
    limit = None
    rest = iter(arguments[4:])
    for option in map(bytes.upper, rest):
        value = next(rest, None)
        if option != b"COUNT" or value is None:
            raise ReplyError(SYNTAX_ERROR)
        limit = max(integer(value), 0)

    def reply(results: Results) -> Reply:
        return NULL_ARRAY if limit == 0 and results[0]["last_id"] else entries_in(results[0])

    return reading(key, "stream", Slice(selection, reverse, limit=limit), reply)


def entries_in(result: Result) -> list[Reply]:
    """Return the entries of a result. A pending entry that was deleted has no fields."""
    entries = zip(result.get("members") or (), result.get("values") or (), strict=True)
    return [
        [shown_id(stored_id), NULL_ARRAY if value is None else _unpack_fields(value)]
        for stored_id, value in entries
    ]


def xread(database: Database, arguments: Arguments) -> Plan:
    """``XREAD [COUNT count] [BLOCK milliseconds] STREAMS key ... id ...``, without waiting."""
    names, ids, limit, *_ = read_options(arguments[1:])
    starts: list[bytes | None] = []
    try:
        starts.extend(map(read_start, ids))
    except ReplyError as error:  # Redis first checks the types of the keys up to this one.
        checked_names = names[: len(starts) + 1]
        checks = _reading_after(database, checked_names, [None] * len(checked_names), None)
        problem = error.detached()
        return Plan(checks.operations, lambda _: problem)
    return _reading_after(database, names, starts, limit)


def _blocking_read(database: Database, arguments: Arguments) -> BlockingRead | None:
    """Return what ``XREAD`` waits for, or None if it has no ``BLOCK`` or has an invalid ID."""
    names, ids, limit, timeout_ms, *_ = read_options(arguments[1:])
    if timeout_ms is None:
        return None
    try:
        starts = list(map(read_start, ids))
    except ReplyError:
        return None

    def plans_after(results: Results) -> list[Plan]:
        return [
            _reading_after(database, [name], [start or result.get("last_id") or FIRST_ID], limit)
            for name, start, result in zip(names, starts, results, strict=True)
        ]

    first = _reading_after(database, names, starts, limit)
    return BlockingRead(list(map(database.lookup, names)), timeout_ms / 1_000, first, plans_after)


def _reading_after(
    database: Database, names: Arguments, starts: list[bytes | None], limit: int | None
) -> Plan:
    def reply(results: Results) -> Reply:
        streams = zip(names, map(entries_in, results), strict=True)
        return NestedMap([name, entries] for name, entries in streams if entries) or NULL_ARRAY

    operations = []
    for name, start in zip(names, starts, strict=True):
        action = Slice(Members(start, low_open=True), limit=limit) if start else _NO_ENTRIES
        operations += reading(database.lookup(name), "stream", action, reply).operations
    return Plan(operations, reply)


ROWS: Final = (
    Command("xadd", -5, WRITE, *ONE_KEY, xadd),
    Command("xdel", -3, WRITE, *ONE_KEY, xdel, Execution.ELEMENT_WRITE),
    Command("xlen", 2, READ, *ONE_KEY, partial(size, "stream")),
    Command("xrange", -4, READ, *ONE_KEY, xrange, Execution.ELEMENT_READ),
    Command(
        "xread",
        -4,
        READ,
        *NO_KEYS,
        xread,
        Execution.STREAM_READ,
        block=_blocking_read,
        find_keys=lambda arguments: read_options(arguments[1:]).names,
    ),
    Command("xrevrange", -4, READ, *ONE_KEY, partial(xrange, reverse=True), Execution.ELEMENT_READ),
    Command("xtrim", -4, WRITE, *ONE_KEY, xtrim),
)
