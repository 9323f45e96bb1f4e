"""Tells what the operations of a plan read, write and cost, and whether their results are complete.

Operations are the maps of the native protocol. A ``group`` contains conditions (``compare``) and
further operations (``do``).
"""

from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Final, Literal, TypeAlias

from raftcache.client.raw import Operation, Result
from raftcache.errors import TooLarge
from raftcache.gateway.redis.limits import SHORT_ARGUMENT_BYTES
from raftcache.limits import RANGE_LIMIT_MAX
from raftcache.operations import REDIS_PREFIXES, WRITE_OPS
from raftcache.store.collections.actions import (
    DELIVERIES,
    ELEMENTS_MAX,
    AddEntry,
    AutoClaim,
    DeleteConsumer,
    Deliver,
    Increment,
    Pop,
    PopRandom,
    Push,
    Put,
    PutScores,
    RemoveRange,
)
from raftcache.store.collections.work import action_work

SMALL_OPERATIONS: Final = 100
"""A plan with more operations gets requests of its own."""

_WRITING: Final = WRITE_OPS | {"batch", "txn"}
"""The operations that write. The gateway uses ``batch`` and ``txn`` only for a chunked flush."""
_DATABASES: Final = {prefix: number for number, prefix in enumerate(REDIS_PREFIXES)}
_IS_OK: Final = itemgetter("ok")
_Removable: TypeAlias = Literal["op", "prefix", "prev", "only", "if_ttl", "unix_ms"]


def takes_new_entries(operation: Operation) -> bool:
    """Return whether an operation belongs to ``XREADGROUP`` with the ID ``>``."""
    action = operation.get("action")
    return type(action) is Deliver and action.after is None


def delivery_of(operation: Operation) -> Deliver | AutoClaim:
    """Return the action of an operation of ``XREADGROUP`` or ``XAUTOCLAIM``."""
    action = operation["action"]
    assert isinstance(action, Deliver | AutoClaim), "the caller has selected a delivery"
    return action


def without(operation: Operation, *names: _Removable) -> Operation:
    """Return a copy of an operation without some of its fields."""
    rest = operation.copy()
    for name in names:
        rest.pop(name, None)
    return rest


def flattened(operations: Iterable[Operation]) -> Iterator[Operation]:
    """Yield operations in order, each group before the operations in it."""
    for operation in operations:
        yield operation
        if "do" in operation:
            yield from flattened(operation["do"])


def has_writes(operations: list[Operation]) -> bool:
    """Return whether operations can change keys."""
    return any(
        has_writes(operation["do"]) if "do" in operation else operation["op"] in _WRITING
        for operation in operations
    )


def only_sets(operations: list[Operation]) -> bool:
    """Return whether all operations are ``set``."""
    return all(operation["op"] == "set" for operation in operations)


def is_pop(operation: Operation) -> bool:
    """Return whether an operation takes elements, so that its result may be too large.

    The work of removing a consumer's pending entries counts like a result.
    """
    action = operation.get("action")
    if type(action) in DELIVERIES or type(action) is DeleteConsumer:
        return not operation.get("quiet")
    return isinstance(action, Pop | PopRandom) and action.returns and not operation.get("quiet")


def returns_string(operation: Operation) -> bool:
    """Return whether the result of an operation has the value of its key."""
    return operation["op"] == "get" or "prev" in operation


def uses_request_budget(operation: Operation) -> bool:
    """Return whether an operation counts towards a request's limits on returned or deleted data."""
    is_bulk = operation["op"] in ("range", "delete_range", "collection_read")
    if type(operation.get("action")) is RemoveRange:
        is_bulk = operation["type"] == "zset"
    return is_bulk or returns_string(operation) or is_pop(operation)


def keys_of(operations: Iterable[Operation]) -> Iterator[bytes]:
    """Yield the keys of operations, and of the operations and conditions in them."""
    for operation in operations:
        if "key" in operation:
            yield operation["key"]
        if "target" in operation:
            yield operation["target"]
        yield from operation.get("others", ())
        for condition in operation.get("compare", ()):
            yield condition["key"]
        yield from keys_of(operation.get("do", ()))


def prefixes_of(operations: list[Operation]) -> tuple[bytes, ...]:
    """Return the prefixes of the ranges that operations list or delete."""
    return tuple({part["prefix"] for part in flattened(operations) if "prefix" in part})


def databases_of(operations: list[Operation]) -> set[int]:
    """Return the databases of the keys and ranges in operations."""
    return databases_named((*keys_of(operations), *prefixes_of(operations)))


def databases_named(names: Iterable[bytes]) -> set[int]:
    """Return the databases of keys or prefixes."""
    prefixes = {name[: name.find(b"/", len(b"redis/")) + 1] for name in names}
    return {_DATABASES[prefix] for prefix in prefixes & _DATABASES.keys()}


def stored_keys(operations: list[Operation]) -> list[bytes]:
    """Return the keys that operations write regardless of the keys' current values."""
    return [
        operation["key"]
        for operation in operations
        if operation["op"] in ("set", "incr") or _always_stores(operation.get("action"))
    ]


def _always_stores(action: object) -> bool:
    if isinstance(action, Put):
        return bool(action.values) and not action.only_new
    return isinstance(action, Push | AddEntry) and not action.if_exists


def created_keys(operations: list[Operation]) -> list[bytes]:
    """Return the keys of the hashes, sets and sorted sets that operations create if missing.

    For example, the key of ``HSET`` is included, but not the key of ``ZADD XX`` or ``LPUSH``.
    """
    return [part["key"] for part in operations if _adds_members(part.get("action"))]


def _adds_members(action: object) -> bool:
    if isinstance(action, PutScores):
        return action.only != "existing"
    return isinstance(action, Put | Increment)


def deleted_or_expiring_keys(operations: list[Operation]) -> list[bytes]:
    """Return the keys that operations unconditionally delete or set an expiry time for.

    Such a key is sure to change if it exists.
    """
    return [
        part["key"]
        for part in operations
        if part["op"] in ("delete", "set_deadline") and not ("if_ttl" in part or "only" in part)
    ]


def first_uses(operations: list[Operation]) -> dict[bytes, str]:
    """Return the name of the first operation on each key.

    A ``set`` that needs the previous value or TTL is reported as ``get``.
    """
    uses: dict[bytes, str] = {}
    for operation in operations:
        name = operation["op"]
        if name == "group" and not operation.get("compare"):
            for key, use in first_uses(operation["do"]).items():
                uses.setdefault(key, use)
        elif name == "group" or "target" in operation or "others" in operation:
            for key in keys_of([operation]):
                uses.setdefault(key, name)
        elif "key" in operation:
            reads = operation.get("keep_ttl") or operation.get("prev")
            uses.setdefault(operation["key"], "get" if reads else name)
    return uses


def count_operations(operations: Sequence[Operation]) -> int:
    """Count operations and conditions, as the limit of a request does."""
    groups = [operation for operation in operations if operation["op"] == "group"]
    return len(operations) + sum(
        count_operations(group["do"]) + len(group.get("compare", ())) for group in groups
    )


def work_of(operation: Operation) -> int:
    """Estimate the work of an operation at a node, in writes of short strings."""
    if "do" in operation:
        return len(operation.get("compare", ())) + sum(map(work_of, operation["do"]))
    return action_work(operation.get("type"), operation["action"]) if "action" in operation else 1


def names_too_many_elements(operation: Operation) -> bool:
    """Return whether the nodes would refuse an operation for the number of its elements."""
    action = operation.get("action")
    return len(getattr(action, "members", ()) or getattr(action, "elements", ())) > ELEMENTS_MAX


def needs_large_transaction(operations: list[Operation], results: list[Result]) -> bool:
    """Return whether operations have exceeded a limit of their request, and changed nothing."""
    if has_writes(operations):
        return len(results) == 1 and is_truncated(results)
    if len(results) == 1 and results[0].get("succeeded"):
        operations, results = operations[0]["do"], results[0]["results"]
    return is_truncated(results) or any(
        result.get("more") and operation.get("limit") == RANGE_LIMIT_MAX
        for operation, result in zip(operations, results, strict=True)
    )


def carried_bytes(arguments: Iterable[bytes]) -> int:
    """Return how many bytes of these arguments count towards a transaction's size limit.

    Arguments of up to ``SHORT_ARGUMENT_BYTES`` do not count.
    """
    return sum([size for size in map(len, arguments) if size > SHORT_ARGUMENT_BYTES])


def has_absolute_expiry(operations: Sequence[Operation]) -> bool:
    """Return whether operations set an absolute expiry time."""
    for operation in operations:
        if "unix_ms" in operation or ("do" in operation and has_absolute_expiry(operation["do"])):
            return True
    return False


def counted_from(unix_ms: int, operation: Operation) -> Operation:
    """Return the operation with its absolute expiry times as TTLs relative to ``unix_ms``."""
    if "do" in operation:
        return operation | {"do": [counted_from(unix_ms, part) for part in operation["do"]]}
    if "unix_ms" in operation:
        # At 0 the key expires, and below 0 it is deleted.
        least_ms = min(0, operation["ttl_ms"] or 0)
        return operation | {"ttl_ms": max(least_ms, operation["unix_ms"] - unix_ms)}
    return operation


def bytes_of(operations: list[Operation]) -> int:
    """Return the length of the keys and strings in operations that are not groups."""
    return sum([len(part.get("key", b"")) + len(part.get("value", b"")) for part in operations])


def is_truncated(results: list[Result]) -> bool:
    """Return whether reads may have failed because the reply to their request was full."""
    return not all(map(_IS_OK, results)) and any(
        result.get("error") == TooLarge.code for result in results
    )
