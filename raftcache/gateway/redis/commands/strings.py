"""The commands that read and write values."""

import secrets
from collections.abc import Callable, Collection
from typing import Final

from msgspec.structs import replace

from raftcache.client.raw import Condition, Operation
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError
from raftcache.limits import INT64_MIN, TTL_MS_MAX

from .databases import Database
from .error_replies import WRONG_TYPE
from .expiry import UNITS, deadline, no_deadline
from .plans import (
    NOT_AN_INTEGER,
    SYNTAX_ERROR,
    Arguments,
    Plan,
    Results,
    condition,
    constant,
    guarded,
    integer,
    ok,
    wrong_arity,
)

STRING_TOO_LARGE: Final = "ERR string exceeds maximum allowed size (limits.value)"

_REDIS_VALUE_BYTES_MAX: Final = 512 * 1024 * 1024
_LIFETIMES: Final = {*UNITS, b"KEEPTTL", b"PERSIST"}
_SET_FLAGS: Final = (b"NX", b"XX", b"GET", b"KEEPTTL")
_SIZE_ERRORS: Final = {"too_large": STRING_TOO_LARGE}
_INTEGER_ERRORS: Final = {
    "wrong_type": NOT_AN_INTEGER,
    "out_of_range": "ERR increment or decrement would overflow",
}
_FLOAT_ERRORS: Final = {
    "wrong_type": "ERR value is not a valid float",
    "out_of_range": "ERR increment would produce NaN or Infinity",
}
_OLD_VALUE_OMITTED: Final = (
    "UNCERTAIN the write was applied, but the previous value does not fit in the reply any more:"
    " read fewer values at once"
)
_NOBODYS_VALUE: Final = secrets.token_bytes(16)


def _is_string(key: bytes) -> Condition:
    """Return the condition that a key exists and is no collection: only strings have a value."""
    return {"key": key, "field": "value", "cmp": "!=", "to": _NOBODYS_VALUE}


def _if_string(key: bytes, operations: list[Operation]) -> Plan:
    if not operations:
        return constant(OK)
    return guarded([_is_string(key)], Plan(operations, ok), None)


def _after_get(key: bytes, plan: Plan) -> Plan:
    """Return a plan that replies with the value that a key had before another plan."""

    def previous(results: Results) -> Reply:
        reply = plan.answer(results[1:])
        return reply if isinstance(reply, ReplyError) else _value(results)

    return Plan([{"op": "get", "key": key}, *plan.operations], previous)


def _by_size(key: bytes, reply: Callable[[int | None], Reply]) -> Plan:
    """Return the plan that replies by the size of a string; None: the key does not exist."""

    def reply_to(results: Results) -> Reply:
        stat = results[0]
        if stat.get("type"):
            return ReplyError(WRONG_TYPE)
        return reply(stat["size"] if stat["found"] else None)

    return Plan([{"op": "stat", "key": key}], reply_to)


def _value(results: Results) -> Reply:
    return results[0].get("value")


def _size(results: Results) -> Reply:
    return results[0].get("size") or 0


def _one(_results: Results) -> Reply:
    return 1


def get(database: Database, arguments: Arguments) -> Plan:
    """``GET key``."""
    return Plan([{"op": "get", "key": database.lookup(arguments[1])}], _value)


def mget(database: Database, arguments: Arguments) -> Plan:
    """``MGET key [key ...]``."""
    gets: list[Operation] = [{"op": "get", "key": database.lookup(name)} for name in arguments[1:]]
    return Plan(gets, lambda results: [result.get("value") for result in results], any_type=True)


def getdel(database: Database, arguments: Arguments) -> Plan:
    """``GETDEL key``."""
    key = database.lookup(arguments[1])
    return _after_get(key, _if_string(key, [{"op": "delete", "key": key}]))


def getex(database: Database, arguments: Arguments) -> Plan:
    """``GETEX key [EX seconds | PX ms | EXAT time | PXAT time | PERSIST]``."""
    key = database.lookup(arguments[1])
    endings = []
    for option, time in _options(arguments[2:], [b"PERSIST"]).items():
        if option == b"PERSIST":
            endings.append(no_deadline(key))
            continue
        try:
            endings.append(deadline(key, UNITS[option], time, arguments, least=1))
        except ReplyError as error:
            return _error_if_found(key, error)
    return _after_get(key, _if_string(key, endings))


def _error_if_found(key: bytes, error: ReplyError) -> Plan:
    return _by_size(key, lambda size: None if size is None else error)


def getrange(database: Database, arguments: Arguments) -> Plan:
    """``GETRANGE key start end``. Both ends are included, and negative ones count from the end."""
    ends = integer(arguments[2]), integer(arguments[3])

    def reply(results: Results) -> Reply:
        value: bytes = results[0].get("value") or b""
        start, end = (max(0, index + len(value)) if index < 0 else index for index in ends)
        return b"" if 0 > ends[0] > ends[1] else value[start : end + 1]

    return Plan(get(database, arguments).operations, reply)


def strlen(database: Database, arguments: Arguments) -> Plan:
    """``STRLEN key``."""
    return _by_size(database.lookup(arguments[1]), lambda size: size or 0)


def _set(database: Database, name: bytes, value: bytes) -> Operation:
    return {"op": "set", "key": database.key(name), "value": database.checked(value)}


def set_(database: Database, arguments: Arguments) -> Plan:
    """``SET key value [NX | XX] [GET] [EX seconds | PX ms | EXAT time | PXAT time | KEEPTTL]``."""
    write = _set(database, arguments[1], arguments[2])
    if len(arguments) == 3:
        return Plan([write], ok)
    key = write["key"]
    options = _options(arguments[3:], _SET_FLAGS)
    if b"KEEPTTL" in options:
        write["keep_ttl"] = True
    operations = [write]
    for option in options.keys() & UNITS.keys():
        operations = _expiring(write, option, options[option], arguments)
    if b"NX" in options:
        return _set_if_absent(operations, returns_old_value=b"GET" in options)
    if b"GET" in options:
        return replace(_set_and_get(operations, options), returns_old_value=True)
    plan = Plan(operations, ok)
    if b"XX" in options:
        return guarded([condition(key, "exists", True)], plan, None)
    return plan


def _set_if_absent(operations: list[Operation], *, returns_old_value: bool) -> Plan:
    """Return the plan of ``SET`` with ``NX``."""
    key = operations[0]["key"]
    plan = guarded([condition(key, "exists", False)], Plan(operations, ok), None)
    return replace(
        _after_get(key, plan) if returns_old_value else plan,
        returns_old_value=returns_old_value,
        lock_ms=operations[-1].get("ttl_ms") or 0,
    )


def _set_and_get(operations: list[Operation], options: Collection[bytes]) -> Plan:
    """Return the plan of ``SET`` with ``GET``, which leaves a collection as it is."""
    write, *endings = operations
    key = write["key"]
    if b"XX" in options:
        return _after_get(key, _if_string(key, operations))
    # No condition holds both for a string and for no key, but `prev` refuses a collection.
    ending = _if_string(key, endings)

    def previous(results: Results) -> Reply:
        if isinstance(reply := ending.answer(results[1:]), ReplyError):
            return reply
        return (
            ReplyError(_OLD_VALUE_OMITTED) if results[0].get("prev_omitted") else results[0]["prev"]
        )

    # Outside a group, it would be treated as a `set` whose result is small and not needed.
    return guarded([], Plan([{**write, "prev": True}, *ending.operations], previous), None)


def _options(arguments: Arguments, flags: Collection[bytes]) -> dict[bytes, bytes]:
    """Return the options of ``SET`` or ``GETEX`` with their times. An option may be repeated."""
    options: dict[bytes, bytes] = {}
    rest = iter(arguments)
    for argument in rest:
        option = argument.upper()
        time = next(rest, None) if option in UNITS else b"" if option in flags else None
        if time is None:
            raise ReplyError(SYNTAX_ERROR)
        options[option] = time
    if len(options.keys() & _LIFETIMES) > 1 or (b"NX" in options and b"XX" in options):
        raise ReplyError(SYNTAX_ERROR)
    return options


def _expiring(
    write: Operation, option: bytes, time: bytes, arguments: Arguments
) -> list[Operation]:
    """Return the operations of a write with a deadline; usually one."""
    ending = deadline(write["key"], UNITS[option], time, arguments, least=1)
    ttl_ms = ending["ttl_ms"] or 0
    if "unix_ms" in ending or ttl_ms > TTL_MS_MAX:
        # Unlike with EXPIREAT, a time in the past is an expiry and no deletion.
        return [write, ending | {"ttl_ms": max(0, ttl_ms)}]
    return [{**write, "ttl_ms": ttl_ms}]


def setex(option: bytes, database: Database, arguments: Arguments) -> Plan:
    """``SETEX key seconds value``, and the same in milliseconds."""
    write = _set(database, arguments[1], arguments[3])
    return Plan(_expiring(write, option, arguments[2], arguments), ok)


def getset(database: Database, arguments: Arguments) -> Plan:
    """``GETSET key value``."""
    return set_(database, [*arguments, b"GET"])


def mset(database: Database, arguments: Arguments) -> Plan:
    """``MSET key value [key value ...]``."""
    if len(arguments) % 2 == 0:
        raise wrong_arity(arguments)
    pairs = zip(arguments[1::2], arguments[2::2], strict=True)
    return Plan([_set(database, name, value) for name, value in pairs], ok)


def msetnx(database: Database, arguments: Arguments) -> Plan:
    """``MSETNX key value [key value ...]``, and ``SETNX key value``."""
    writes = mset(database, arguments).operations
    absent = [condition(write["key"], "exists", False) for write in writes]
    return guarded(absent, Plan(writes, _one), 0)


def append(database: Database, arguments: Arguments) -> Plan:
    """``APPEND key value``."""
    return Plan(
        [{**_set(database, arguments[1], arguments[2]), "op": "append"}], _size, _SIZE_ERRORS
    )


def setrange(database: Database, arguments: Arguments) -> Plan:
    """``SETRANGE key offset value``."""
    offset = integer(arguments[2])
    value = arguments[3]
    if offset < 0:
        raise ReplyError("ERR offset is out of range")
    if not value:
        return strlen(database, arguments)
    if offset + len(value) > _REDIS_VALUE_BYTES_MAX:
        error = ReplyError("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
        return _by_size(database.lookup(arguments[1]), lambda _size: error)
    operation: Operation = {**_set(database, arguments[1], value), "op": "append", "offset": offset}
    return Plan([operation], _size, _SIZE_ERRORS)


def incr(sign: int, database: Database, arguments: Arguments) -> Plan:
    """``INCR key`` and ``INCRBY key increment``; with the sign -1, ``DECR`` and ``DECRBY``."""
    by = integer(arguments[2]) if len(arguments) > 2 else 1
    if sign < 0 and by == INT64_MIN:
        raise ReplyError("ERR decrement would overflow")
    operation: Operation = {
        "op": "incr",
        "key": database.key(arguments[1]),
        "by": sign * by,
        "strict": True,
    }
    return Plan([operation], _value, _INTEGER_ERRORS)


def incrbyfloat(database: Database, arguments: Arguments) -> Plan:
    """``INCRBYFLOAT key increment``."""
    operation: Operation = {
        "op": "incr_float",
        "key": database.key(arguments[1]),
        "by": arguments[2],
    }
    return Plan([operation], _value, _FLOAT_ERRORS)
