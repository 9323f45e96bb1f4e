"""Validates the requests of a Lua process, in case a script has escaped from the sandbox."""

from typing import Final

from raftcache.client.raw import Operation
from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.errors import InternalError
from raftcache.gateway.redis.commands.databases import MISSING_KEY, PREFIXES, end_of
from raftcache.gateway.redis.commands.effects import keys_of

from .messages import Changes

_KEY_PREFIXES: Final = (*PREFIXES, CHANNELS_PREFIX, MISSING_KEY)
_READS: Final = frozenset({"get", "stat", "collection_read"})
_WRITES: Final = frozenset(
    {"set", "delete", "incr", "incr_float", "append", "copy", "set_deadline", "collection"}
)
_FIELDS: Final = frozenset(
    {"op", "key", "target", "value", "by", "strict", "offset", "move", "replace"}
    | {"ttl_ms", "unix_ms", "if_ttl", "keep_ttl"}
    | {"type", "action", "left", "others", "quiet", "mod_rev"}
)
_RANGE_FIELDS: Final = frozenset({"op", "start", "end", "limit", "keys_only", "count_only"})


def check_reads(operations: list[Operation]) -> None:
    """Raise an ``InternalError`` unless these operations only read keys of Redis."""
    for operation in operations:
        if operation.get("op") == "range":
            _require(_RANGE_FIELDS.issuperset(operation))
            _check_span(operation.get("start"), operation.get("end"))
        else:
            _check_operation(operation, _READS)


def check_changes(changes: Changes, *, may_write: bool) -> None:
    """Raise an ``InternalError`` unless a commit concerns only keys of Redis, and is allowed."""
    _require(may_write or not changes.writes)
    for write in changes.writes:
        _check_operation(write, _WRITES)
    for condition in changes.conditions:
        _require(_is_key(condition.get("key")) and "end" not in condition)
    for condition in changes.ranges:
        _check_span(condition.get("key"), condition.get("end"))


def check_written_keys(changes: Changes, allowed: set[bytes] | None) -> None:
    """Raise ``InternalError`` if a commit writes a key that is not in ``allowed``.

    If ``allowed`` is None, any key may be written.
    """
    _require(allowed is None or allowed.issuperset(keys_of(changes.writes)))


def _check_operation(operation: Operation, names: frozenset[str]) -> None:
    _require(
        operation.get("op") in names
        and _FIELDS.issuperset(operation)
        and _is_key(operation.get("key"))
        and ("target" not in operation or _is_key(operation["target"]))
        and all(map(_is_key, operation.get("others", ())))
    )


def _check_span(start: object, end: object) -> None:
    _require(isinstance(start, bytes) and isinstance(end, bytes) and start <= end <= end_of(start))
    _require(bool(start))


def _is_key(key: object) -> bool:
    return isinstance(key, bytes) and key.startswith(_KEY_PREFIXES)


def _require(is_allowed: bool) -> None:  # noqa: FBT001
    if not is_allowed:
        raise InternalError("a Lua process has asked for more than its scripts may", applied="no")
