"""The commands that set and read deadlines."""

from typing import Final, NamedTuple

from raftcache.client.raw import Operation
from raftcache.gateway.redis.resp.replies import Reply, ReplyError, shown
from raftcache.limits import INT64_MAX, INT64_MIN

from .databases import Database, unix_ms
from .effects import flattened
from .plans import Arguments, Plan, Results, integer, name_of


class Unit(NamedTuple):
    """How a command gives a time."""

    ms: int
    is_unix_time: bool


UNITS: Final = {
    b"EX": Unit(1000, False),
    b"PX": Unit(1, False),
    b"EXAT": Unit(1000, True),
    b"PXAT": Unit(1, True),
}
"""By the options of ``SET``."""
DELETE_IF_PAST: Final = frozenset({"expireat", "pexpireat", "getex"})
"""The commands for which a Unix time in the past is a deletion, and not an expiry."""


def deadline(
    key: bytes, unit: Unit, text: bytes, arguments: Arguments, least: int = INT64_MIN
) -> Operation:
    """Return the operation that sets a deadline. One in the past deletes the key."""
    given_ms = integer(text) * unit.ms
    now_ms = unix_ms()
    if not least <= given_ms <= INT64_MAX - (0 if unit.is_unix_time else now_ms):
        raise ReplyError(f"ERR invalid expire time in '{name_of(arguments)}' command")
    if not unit.is_unix_time:
        return {"op": "set_deadline", "key": key, "ttl_ms": given_ms}
    given_ms = max(given_ms, 1)
    ttl_ms = given_ms - now_ms or -1  # 0 would be an expiry.
    return {"op": "set_deadline", "key": key, "ttl_ms": ttl_ms, "unix_ms": given_ms}


def expire_if_late(plan: Plan, arrival_ms: int) -> None:
    """Turn a deletion into an expiry if its time was still ahead when the command arrived."""
    for operation in flattened(plan.operations):
        if operation.get("unix_ms", 0) > arrival_ms:
            operation["ttl_ms"] = max(0, operation["ttl_ms"] or 0)


def no_deadline(key: bytes) -> Operation:
    """Return the operation that removes a deadline."""
    return {"op": "set_deadline", "key": key, "ttl_ms": None, "if_ttl": True}


def expire(option: bytes, database: Database, arguments: Arguments) -> Plan:
    """``EXPIRE key seconds [NX | XX] [GT | LT]``, and the same in other units."""
    for argument in arguments[3:]:
        if argument.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise ReplyError(f"ERR Unsupported option {shown(argument)}")
    flags = {argument.upper() for argument in arguments[3:]}
    if b"NX" in flags and len(flags) > 1:
        raise ReplyError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if flags >= {b"GT", b"LT"}:
        raise ReplyError("ERR GT and LT options at the same time are not compatible")
    operation = deadline(database.lookup(arguments[1]), UNITS[option], arguments[2], arguments)
    if flags & {b"NX", b"XX"}:
        operation["if_ttl"] = b"XX" in flags
    if flags & {b"GT", b"LT"}:
        operation["only"] = "later" if b"GT" in flags else "earlier"
    return Plan([operation], _changed)


def persist(database: Database, arguments: Arguments) -> Plan:
    """``PERSIST key``."""
    return Plan([no_deadline(database.lookup(arguments[1]))], _changed)


def _changed(results: Results) -> Reply:
    return int(results[0]["changed"])


def ttl(option: bytes, database: Database, arguments: Arguments) -> Plan:
    """``TTL key``, and the same in other units."""
    unit = UNITS[option]

    def reply(results: Results) -> Reply:
        stat = results[0]
        if not stat["found"]:
            return -2
        time_ms: int | None = stat["ttl_ms"]
        if time_ms is None:
            return -1
        if unit.is_unix_time:
            time_ms = stat["unix_ms"] or database.context.to_unix_ms(stat["deadline_ms"], time_ms)
        return (time_ms + unit.ms // 2) // unit.ms

    return Plan([{"op": "stat", "key": database.lookup(arguments[1])}], reply)
