"""The consumer groups of a stream as a flat list: a group, its consumers, its pending entries."""

from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any, TypeAlias

import msgspec

from raftcache.store.collections.actions import (
    CreateConsumer,
    CreateGroup,
    RestorePending,
    WriteAction,
)


class _Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    group: bytes


class Group(_Record, frozen=True, tag="group"):
    """A consumer group with the last ID that it has delivered."""

    last_id: bytes
    entries_read: int | None


class Consumer(_Record, frozen=True, tag="consumer"):
    """A consumer, with or without pending entries."""

    name: bytes
    idle_ms: int


class Pending(_Record, frozen=True, tag="pending"):
    """A pending entry. The stream may have deleted the entry itself."""

    entry_id: bytes
    consumer: bytes
    idle_ms: int
    deliveries: int


GroupRecord: TypeAlias = Group | Consumer | Pending


def record_bytes(record: GroupRecord) -> int:
    """Return about how much a record adds to a request."""
    return len(msgspec.msgpack.encode(record))


def with_pending_joined(
    records: Iterable[GroupRecord],
) -> Iterator[Group | Consumer | list[Pending]]:
    """Yield the records, with consecutive pending entries of one group in a list."""
    for (kind, _), similar in groupby(records, lambda record: (type(record), record.group)):
        listed: list[Any] = list(similar)
        yield from [listed] if kind is Pending else listed


def group_actions(records: Iterable[GroupRecord]) -> Iterator[WriteAction]:
    """Yield the actions that store records. The first group creates the stream."""
    for item in with_pending_joined(records):
        if isinstance(item, Group):
            yield CreateGroup(item.group, item.last_id, item.entries_read, creates_stream=True)
        elif isinstance(item, Consumer):
            yield CreateConsumer(item.group, item.name, item.idle_ms)
        else:
            rows = [(each.entry_id, each.consumer, each.idle_ms, each.deliveries) for each in item]
            yield RestorePending(item[0].group, rows)
