"""The keys and values of the tree that holds all consumer groups of a stream.

The first byte of a key is its kind. A name before another part of a key begins with its length.

- ``GROUP``, group: a :class:`Group`
- ``CONSUMER``, group, consumer: a :class:`Consumer`
- ``PENDING``, group, ID: a :class:`Pending`
- ``OWNED``, group, consumer, ID: no value. This is the index of a consumer's pending entries.

So everything that a command lists or drops is a range of keys. All times are cluster times.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from raftcache.limits import INT64_MAX
from raftcache.store.collections.reads import RankRange, between_keys
from raftcache.store.collections.sorted_tree import value_of, values_of
from raftcache.store.collections.tree import items_between
from raftcache.store.collections.values import Collection

GROUP: Final = b"\1"
CONSUMER: Final = b"\2"
PENDING: Final = b"\3"
OWNED: Final = b"\4"
ID_BYTES: Final = 16
_LENGTH_BYTES: Final = 2


class Group(msgspec.Struct, array_like=True, gc=False):
    """A consumer group, with the numbers of its consumers and its pending entries."""

    last_id: bytes
    entries_read: int | None
    consumers: int = 0
    pending: int = 0
    pending_id_max: bytes = b""
    """No higher ID was ever pending, so a delivery need not look for an earlier delivery."""


class Consumer(msgspec.Struct, array_like=True, gc=False):
    """A consumer, with the number of its pending entries."""

    seen_ms: int
    pending: int = 0


class Pending(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last delivery of a pending entry."""

    consumer: bytes
    delivered_ms: int
    deliveries: int


encode: Final = msgspec.msgpack.Encoder().encode
decode_group: Final = msgspec.msgpack.Decoder(Group).decode
decode_consumer: Final = msgspec.msgpack.Decoder(Consumer).decode
decode_pending: Final = msgspec.msgpack.Decoder(Pending).decode


class MissingError(Exception):
    """The stream or the consumer group that an action needs does not exist."""


def with_length(name: bytes) -> bytes:
    """Return a name as a part of a key that further parts follow."""
    return len(name).to_bytes(_LENGTH_BYTES) + name


def group_name_in(key: bytes) -> bytes:
    """Return the group to which the key of a consumer or of a pending entry belongs."""
    start = len(CONSUMER) + _LENGTH_BYTES
    return key[start : start + int.from_bytes(key[len(CONSUMER) : start])]


def pending_prefix(group: bytes, consumer: bytes | None = None) -> bytes:
    """Return what precedes the IDs of a group's pending entries, or of one consumer's entries."""
    if consumer is None:
        return PENDING + with_length(group)
    return OWNED + with_length(group) + with_length(consumer)


def has_group(value: object, name: bytes) -> bool:
    """Return whether the value of a key is a stream with this consumer group."""
    return isinstance(value, Collection) and value_of(value.groups, GROUP + name) is not None


def group_of(stream: Collection, name: bytes) -> Group:
    """Return a consumer group, or raise :class:`MissingError`."""
    value = value_of(stream.groups, GROUP + name)
    if value is None:
        raise MissingError
    return decode_group(value)


def find_pending(stream: Collection, group: bytes, ids: Sequence[bytes]) -> dict[bytes, Pending]:
    """Return the pending entries that have one of these IDs."""
    prefix = pending_prefix(group)
    found = values_of(stream.groups, [prefix + entry_id for entry_id in ids])
    return {key[-ID_BYTES:]: decode_pending(value) for key, value in found.items()}


def with_prefix(
    stream: Collection, prefix: bytes, start: bytes = b"", end: bytes | None = None
) -> RankRange:
    """Return the keys that continue ``prefix`` with ``start`` to ``end``, both included."""
    if end is None:
        stem = prefix.rstrip(b"\xff")
        high = stem[:-1] + bytes([stem[-1] + 1])
    else:
        high = prefix + end + b"\0"
    return between_keys(stream.groups, prefix + start, high)


def pages_in(ranks: RankRange) -> Iterator[tuple[list[bytes], list[bytes]]]:
    """Yield the keys and the values of a range, a page at a time."""
    if ranks.root is not None:
        for items in items_between(ranks.root, ranks.start, ranks.stop, 2):
            yield items[::2], items[1::2]


def ids_in(ranks: RankRange) -> list[bytes]:
    """Return the IDs in a range of pending entries."""
    return [key[-ID_BYTES:] for keys, _ in pages_in(ranks) for key in keys]


def idle_ms(since_ms: int, now_ms: int) -> int:
    """Return the time that has passed, within the range of Redis' integers."""
    return min(max(now_ms - since_ms, 0), INT64_MAX)
