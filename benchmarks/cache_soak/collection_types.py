"""How a collection of each type keeps its newest elements, and how they are read.

Each element is generated from its number, so the numbers determine the whole content.
"""

from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any, NamedTuple

from orchestrator.verification.chaos.load.redis_connection import Words

from .expected import VALUE_BYTES_MIN, value_of


class Change(NamedTuple):
    """A write that adds elements to a collection, and trims the oldest elements to ``capacity``."""

    key: str
    added: Sequence[int]
    removed: Sequence[int]
    """The oldest elements, which the write trims if the collection still exists."""
    capacity: int


class CollectionType(NamedTuple):
    """The commands for one type, and their replies."""

    length: str
    write: Callable[[Change], list[Words]]
    read: Callable[[str], Words]
    content: Callable[[Sequence[int]], list[Any]]
    """Returns the reply to ``read`` for these numbers."""


def _element(number: int) -> bytes:
    return value_of(number, VALUE_BYTES_MIN)


def _field(number: int) -> bytes:
    return b"%012d" % number


def _elements(numbers: Sequence[int]) -> list[bytes]:
    return [_element(number) for number in numbers]


def _fields_and_values(numbers: Sequence[int]) -> list[bytes]:
    return list(chain.from_iterable((_field(number), _element(number)) for number in numbers))


def _write_hash(change: Change) -> list[Words]:
    removal: list[Words] = (
        [("HDEL", change.key, *map(_field, change.removed))] if change.removed else []
    )
    return [("HSET", change.key, *_fields_and_values(change.added)), *removal]


def _write_list(change: Change) -> list[Words]:
    key = change.key
    return [("RPUSH", key, *_elements(change.added)), ("LTRIM", key, -change.capacity, -1)]


def _write_set(change: Change) -> list[Words]:
    removal: list[Words] = (
        [("SREM", change.key, *_elements(change.removed))] if change.removed else []
    )
    return [("SADD", change.key, *_elements(change.added)), *removal]


def _write_sorted_set(change: Change) -> list[Words]:
    pairs = [word for number in change.added for word in (number, _element(number))]
    return [("ZADD", change.key, *pairs), ("ZREMRANGEBYRANK", change.key, 0, -change.capacity - 1)]


def _write_stream(change: Change) -> list[Words]:
    return [
        ("XADD", change.key, "MAXLEN", change.capacity, number, "value", _element(number))
        for number in change.added
    ]


TYPES = {
    "hash": CollectionType("HLEN", _write_hash, lambda key: ("HGETALL", key), _fields_and_values),
    "list": CollectionType("LLEN", _write_list, lambda key: ("LRANGE", key, 0, -1), _elements),
    "set": CollectionType(
        "SCARD", _write_set, lambda key: ("SMEMBERS", key), lambda ns: sorted(_elements(ns))
    ),
    "zset": CollectionType(
        "ZCARD",
        _write_sorted_set,
        lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"),
        lambda numbers: [word for n in numbers for word in (_element(n), b"%d" % n)],
    ),
    "stream": CollectionType(
        "XLEN",
        _write_stream,
        lambda key: ("XRANGE", key, "-", "+"),
        lambda numbers: [[b"%d-0" % n, [b"value", _element(n)]] for n in numbers],
    ),
}
