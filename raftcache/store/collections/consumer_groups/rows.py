"""The rows that reads of consumer groups return. In a reply, each row is a plain array."""

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

import msgspec

_encode: Final = msgspec.msgpack.Encoder().encode


class StreamRow(NamedTuple):
    """The counters of a stream. An ID that does not exist is 0-0."""

    entries_added: int
    max_deleted_id: bytes
    first_id: bytes
    groups: int


class GroupRow(NamedTuple):
    """A consumer group.

    ``entries_read`` and ``lag`` are Redis' estimates, and None where Redis has no estimate.
    ``undelivered`` is the exact number of entries after ``last_id``.
    """

    name: bytes
    consumers: int
    pending: int
    last_id: bytes
    entries_read: int | None
    lag: int | None
    undelivered: int


class ConsumerRow(NamedTuple):
    """A consumer with the number of its pending entries."""

    name: bytes
    pending: int
    idle_ms: int


class PendingRow(NamedTuple):
    """An entry that was delivered and is not acknowledged."""

    entry_id: bytes
    consumer: bytes
    idle_ms: int
    deliveries: int


class DetailRow(NamedTuple):
    """A consumer of a group, a pending entry of that group, or a pending entry of a consumer."""

    kind: Literal["consumer", "pending", "owned"]
    group: bytes
    row: ConsumerRow | PendingRow


def rows_bytes(rows: Sequence[Any] | None) -> int:
    """Return the encoded size of rows."""
    return len(_encode(rows)) if rows else 0
