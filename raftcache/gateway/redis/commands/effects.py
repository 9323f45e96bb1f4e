"""Tells what the operations of a plan read, write and cost, and whether their results are complete.

Operations are the maps of the native protocol. A ``group`` contains conditions (``compare``) and
further operations (``do``).
"""

from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Final

from ....client.raw import Fields
from ....errors import TooLarge
from ....operations import WRITE_OPS
from ....store.collections.actions import Pop, PopRandom

SMALL_OPERATIONS: Final = 100
"""A plan with more operations gets requests of its own."""

_WRITING: Final = WRITE_OPS | {"batch", "txn"}
"""The gateway describes a batch or a txn only for a chunked flush."""
_IS_OK: Final = itemgetter("ok")


def flattened(operations: Iterable[Fields]) -> Iterator[Fields]:
    """Yield operations in order, each group before the operations in it."""
    for operation in operations:
        yield operation
        if "do" in operation:
            yield from flattened(operation["do"])


def has_writes(operations: list[Fields]) -> bool:
    """Return whether operations can change keys."""
    return any(
        has_writes(operation["do"]) if "do" in operation else operation["op"] in _WRITING
        for operation in operations
    )


def only_sets(operations: list[Fields]) -> bool:
    """Return whether all operations are ``set``."""
    return all(operation["op"] == "set" for operation in operations)


def is_pop(operation: Fields) -> bool:
    """Return whether an operation removes elements and returns them."""
    action = operation.get("action")
    return isinstance(action, Pop | PopRandom) and action.returns and not operation.get("quiet")


def returns_string(operation: Fields) -> bool:
    """Return whether the result of an operation has the value of its key."""
    return operation["op"] == "get" or "prev" in operation


def uses_request_budget(operation: Fields) -> bool:
    """Return whether an operation counts against what one request may return or delete."""
    is_bulk = operation["op"] in ("range", "delete_range", "collection_read")
    return is_bulk or returns_string(operation) or is_pop(operation)


def keys_of(operations: Iterable[Fields]) -> Iterator[bytes]:
    """Yield the keys of operations, and of the operations and conditions in them."""
    for operation in operations:
        yield from (operation[name] for name in ("key", "target") if name in operation)
        yield from operation.get("others", ())
        yield from keys_of((*operation.get("compare", ()), *operation.get("do", ())))


def prefixes_of(operations: list[Fields]) -> tuple[bytes, ...]:
    """Return the prefixes of the ranges that operations list or delete."""
    return tuple({part["prefix"] for part in flattened(operations) if "prefix" in part})


def first_uses(operations: list[Fields]) -> dict[bytes, str]:
    """Return the name of the first operation on each key. ``set``: it keeps nothing of the key."""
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


def count_operations(operations: Sequence[Fields]) -> int:
    """Count operations and conditions, as the limit of a request does."""
    groups = [operation for operation in operations if operation["op"] == "group"]
    return len(operations) + sum(
        count_operations(group["do"]) + len(group["compare"]) for group in groups
    )


def bytes_of(operations: list[Fields]) -> int:
    """Return the length of the keys and strings in operations that are not groups."""
    return sum([len(part.get("key", b"")) + len(part.get("value", b"")) for part in operations])


def is_truncated(results: list[Fields]) -> bool:
    """Return whether reads may have failed because the reply to their request was full."""
    return not all(map(_IS_OK, results)) and any(
        result.get("error") == TooLarge.code for result in results
    )
