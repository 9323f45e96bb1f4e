"""The commands for hashes."""

from collections.abc import Callable
from functools import partial
from typing import Final

from raftcache.gateway.redis.commands.command import ONE_KEY, READ, WRITE, Command, Execution
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import (
    Arguments,
    Plan,
    Results,
    integer,
    ok,
    wrong_arity,
)
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.store import long_double
from raftcache.store.collections.actions import Increment, LookUp, Put, Ranks, Remove, Slice

from .plans import checked, count, members, random_members, reading, size, writing
from .scans import scan_row

_INTEGER_ERRORS: Final = {
    "not_a_number": "ERR hash value is not an integer",
    "overflow": "ERR increment or decrement would overflow",
}
_FLOAT_ERRORS: Final = {
    "not_a_number": "ERR hash value is not a float",
    "overflow": "ERR increment would produce NaN or Infinity",
}


def hset(reply: Callable[[Results], Reply], database: Database, arguments: Arguments) -> Plan:
    """``HSET key field value [field value ...]``, and ``HMSET``."""
    if len(arguments) % 2:
        raise wrong_arity(arguments)
    items = checked(database, arguments[2:])
    return writing(database.key(arguments[1]), "hash", Put(items[::2], items[1::2]), reply)


def hsetnx(database: Database, arguments: Arguments) -> Plan:
    """``HSETNX key field value``."""
    field, value = checked(database, arguments[2:])
    return writing(database.key(arguments[1]), "hash", Put([field], [value], only_new=True), count)


def hdel(database: Database, arguments: Arguments) -> Plan:
    """``HDEL key field [field ...]``."""
    return writing(database.lookup(arguments[1]), "hash", Remove(arguments[2:]), count)


def hget(database: Database, arguments: Arguments) -> Plan:
    """``HGET key field``."""
    return reading(database.lookup(arguments[1]), "hash", LookUp(arguments[2:]), _first_value)


def _first_value(results: Results) -> Reply:
    return results[0]["values"][0]


def hmget(database: Database, arguments: Arguments) -> Plan:
    """``HMGET key field [field ...]``."""
    return reading(database.lookup(arguments[1]), "hash", LookUp(arguments[2:]), _values)


def _values(results: Results) -> list[bytes]:
    return results[0].get("values") or []


def hexists(database: Database, arguments: Arguments) -> Plan:
    """``HEXISTS key field``."""
    return _measuring(database, arguments, lambda value_bytes: int(value_bytes is not None))


def hstrlen(database: Database, arguments: Arguments) -> Plan:
    """``HSTRLEN key field``."""
    return _measuring(database, arguments, lambda value_bytes: value_bytes or 0)


def _measuring(
    database: Database, arguments: Arguments, reply: Callable[[int | None], int]
) -> Plan:
    key, action = database.lookup(arguments[1]), LookUp(arguments[2:], "sizes")
    return reading(key, "hash", action, lambda results: reply(results[0]["numbers"][0]))


def hkeys(database: Database, arguments: Arguments) -> Plan:
    """``HKEYS key``."""
    return reading(database.lookup(arguments[1]), "hash", Slice(Ranks(), values=False), members)


def hvals(database: Database, arguments: Arguments) -> Plan:
    """``HVALS key``."""
    return reading(database.lookup(arguments[1]), "hash", Slice(Ranks()), _values)


def hgetall(database: Database, arguments: Arguments) -> Plan:
    """``HGETALL key``."""
    return reading(database.lookup(arguments[1]), "hash", Slice(Ranks()), _as_map)


def _as_map(results: Results) -> Reply:
    return dict(zip(members(results), _values(results), strict=True))


def hincrby(database: Database, arguments: Arguments) -> Plan:
    """``HINCRBY key field increment``."""
    return _incrementing(database, arguments, integer(arguments[3]), int, _INTEGER_ERRORS)


def hincrbyfloat(database: Database, arguments: Arguments) -> Plan:
    """``HINCRBYFLOAT key field increment``."""
    number = long_double.parse(arguments[3])
    if number is None:
        raise ReplyError("ERR value is not a valid float")
    if long_double.is_infinite(number):
        raise ReplyError("ERR value is NaN or Infinity")
    return _incrementing(database, arguments, arguments[3], bytes, _FLOAT_ERRORS)


def _incrementing(
    database: Database,
    arguments: Arguments,
    by: int | bytes,
    convert: Callable[[bytes], Reply],
    errors: dict[str, str],
) -> Plan:
    def reply(results: Results) -> Reply:
        unmet = results[0].get("unmet")
        return ReplyError(errors[unmet]) if unmet else convert(results[0]["values"][0])

    action = Increment(database.checked(arguments[2]), by)
    return writing(database.key(arguments[1]), "hash", action, reply)


_HRANDFIELD: Final = partial(random_members, "hash", b"WITHVALUES")

ROWS: Final = (
    Command("hdel", -3, WRITE, *ONE_KEY, hdel, Execution.ELEMENT_WRITE),
    Command("hexists", 3, READ, *ONE_KEY, hexists),
    Command("hget", 3, READ, *ONE_KEY, hget),
    Command("hgetall", 2, READ, *ONE_KEY, hgetall, Execution.ELEMENT_READ),
    Command("hincrby", 4, WRITE, *ONE_KEY, hincrby),
    Command("hincrbyfloat", 4, WRITE, *ONE_KEY, hincrbyfloat),
    Command("hkeys", 2, READ, *ONE_KEY, hkeys, Execution.ELEMENT_READ),
    Command("hlen", 2, READ, *ONE_KEY, partial(size, "hash")),
    Command("hmget", -3, READ, *ONE_KEY, hmget, Execution.ELEMENT_READ),
    Command("hmset", -4, WRITE, *ONE_KEY, partial(hset, ok), Execution.ELEMENT_WRITE),
    Command("hrandfield", -2, READ, *ONE_KEY, _HRANDFIELD, Execution.ELEMENT_READ),
    scan_row("hscan", "hash"),
    Command("hset", -4, WRITE, *ONE_KEY, partial(hset, count), Execution.ELEMENT_WRITE),
    Command("hsetnx", 4, WRITE, *ONE_KEY, hsetnx),
    Command("hstrlen", 3, READ, *ONE_KEY, hstrlen),
    Command("hvals", 2, READ, *ONE_KEY, hvals, Execution.ELEMENT_READ),
)
