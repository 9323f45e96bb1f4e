"""The commands that test, measure, delete, rename and copy keys."""

from itertools import zip_longest
from typing import Literal

from raftcache.client.raw import Item, Operation, OperationName, Result
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError, Status, shown
from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES

from .databases import Database
from .plans import SYNTAX_ERROR, Arguments, Plan, Results, constant, integer, numbered, wrong_arity


def count(
    op: OperationName, field: Literal["found", "deleted"], database: Database, arguments: Arguments
) -> Plan:
    """``DEL``, ``EXISTS`` and ``TOUCH``: an operation for each key, and the sum of a result."""
    operations: list[Operation] = [
        {"op": op, "key": database.lookup(name)} for name in arguments[1:]
    ]

    def reply(results: Results) -> Reply:
        return sum(result[field] if result["ok"] else 1 for result in results)

    return Plan(operations, reply, any_type=True)


def type_of(found: Result | Item) -> bytes:
    """Return the type of a key, by the result of ``stat`` or its item in a listing."""
    name: str = found.get("type") or "string"
    return name.encode()


def type_(database: Database, arguments: Arguments) -> Plan:
    """``TYPE key``."""
    return Plan(
        [{"op": "stat", "key": database.lookup(arguments[1])}],
        lambda results: Status(type_of(results[0]) if results[0]["found"] else b"none"),
    )


def memory(database: Database, arguments: Arguments) -> Plan:
    """``MEMORY USAGE key [SAMPLES count]``: what the key takes of ``cache.max_bytes``."""
    if arguments[1].upper() != b"USAGE":
        raise ReplyError(
            f"ERR 'memory|{shown(arguments[1]).lower()}' is not supported: try MEMORY USAGE key,"
            " or INFO memory"
        )
    if len(arguments) < 3:
        raise wrong_arity([b"memory|usage"])
    for option, count in zip_longest(arguments[3::2], arguments[4::2]):
        if option.upper() != b"SAMPLES" or count is None or integer(count) < 0:
            raise ReplyError(SYNTAX_ERROR)
    key = database.lookup(arguments[2])

    def reply(results: Results) -> Reply:
        if not results[0]["found"]:
            return None
        size: int = len(key) + results[0]["size"] + RECORD_BYTES
        return size + DEADLINE_BYTES if results[0]["deadline_ms"] else size

    return Plan([{"op": "stat", "key": key}], reply)


def rename(database: Database, arguments: Arguments, *, replace: bool) -> Plan:
    """``RENAME key newkey`` and ``RENAMENX key newkey``."""
    key, target = database.lookup(arguments[1]), database.key(arguments[2])

    def reply(results: Results) -> Reply:
        if not results[0]["found"]:
            return ReplyError("ERR no such key")
        return OK if replace else int(results[0]["copied"])

    operation: Operation = {
        "op": "copy",
        "key": key,
        "target": target,
        "move": True,
        "replace": replace,
    }
    return Plan([operation], reply)


def _copy_to_other(key: bytes, target: bytes, options: Operation) -> Plan:
    if key == target:
        raise ReplyError("ERR source and destination objects are the same")
    operation: Operation = {"op": "copy", "key": key, "target": target, **options}
    return Plan([operation], lambda results: int(results[0]["copied"]))


def move(database: Database, arguments: Arguments) -> Plan:
    """``MOVE key db``."""
    other = numbered(database, arguments[2])
    key = database.lookup(arguments[1])
    if not key.startswith(database.prefix):
        return constant(0)
    return _copy_to_other(key, other.key(arguments[1]), {"move": True, "replace": False})


def copy(database: Database, arguments: Arguments) -> Plan:
    """``COPY source destination [DB db] [REPLACE]``."""
    other = database
    replace = False
    rest = iter(arguments[3:])
    for option in rest:
        if option.upper() == b"REPLACE":
            replace = True
        elif option.upper() == b"DB" and (number := next(rest, None)) is not None:
            other = numbered(database, number)
        else:
            raise ReplyError(SYNTAX_ERROR)
    return _copy_to_other(
        database.lookup(arguments[1]), other.key(arguments[2]), {"replace": replace}
    )
