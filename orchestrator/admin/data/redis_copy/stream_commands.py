"""The commands that build a stream in Redis, with its consumer groups and counters.

``XCLAIM`` makes only an existing entry pending, but a pending entry may have been deleted. So the
groups are built first, on placeholder entries. Trimming removes the placeholders and keeps their
IDs pending, and ``XSETID`` then lets the empty stream begin again.
"""

from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter

from raftcache.common.formats.stream_entries import fields_of, id_text

from ..files.group_records import Consumer, Group, Pending, with_pending_joined
from ..files.parts import Part
from .resp import RedisCommand
from .server import RedisServer


class StreamCommands:
    """Makes the commands for the release of one server."""

    def __init__(self, server: RedisServer) -> None:
        self._has_counters = not server.is_older_than(redis="7.0", valkey="7.0")
        self._creates_consumers = not server.is_older_than(redis="6.2", valkey="6.2")
        self._allows_low_last_id = server.is_older_than(redis="7.2", valkey="7.2")

    def additions(self, name: bytes, part: Part) -> Iterator[RedisCommand]:
        """Yield the commands that add a part to the stream ``name``."""
        if part.is_first and not part.members:
            yield "XADD", name, "MAXLEN", 0, "0-1", "", ""
            yield "XSETID", name, "0-0", *self._entries_added(part)
        for item in with_pending_joined(part.groups):
            if isinstance(item, Group):
                yield self._create_group(name, item)
            elif isinstance(item, Consumer):
                yield self._create_consumer(name, item)
            else:
                yield from _make_pending(name, item)
        for entry_id, value in zip(part.members, part.values, strict=True):
            yield "XADD", name, id_text(entry_id), *(fields_of(value) or (b"value", value))
        if part.is_last and (part.groups_offset or part.lacks_last_entry or part.has_removals):
            yield from self._finish(name, part)

    def _entries_added(self, part: Part) -> RedisCommand:
        """Return the option of ``XSETID``. Newer servers limit ``ENTRIESREAD`` to this number."""
        added = part.counters.entries_added if part.counters else part.length
        return ("ENTRIESADDED", added) if self._has_counters else ()

    def _create_group(self, name: bytes, group: Group) -> RedisCommand:
        command = "XGROUP", "CREATE", name, group.group, id_text(group.last_id)
        if self._has_counters and group.entries_read is not None:
            return *command, "ENTRIESREAD", group.entries_read
        return command

    def _create_consumer(self, name: bytes, consumer: Consumer) -> RedisCommand:
        if self._creates_consumers:
            return "XGROUP", "CREATECONSUMER", name, consumer.group, consumer.name
        return "XREADGROUP", "GROUP", consumer.group, consumer.name, "STREAMS", name, 0

    def _finish(self, name: bytes, part: Part) -> Iterator[RedisCommand]:
        if self._has_counters and part.counters:
            # Only Redis 7.0 can have a last ID below a deleted ID, and that takes two commands.
            deleted_id = part.counters.max_deleted_id
            if not self._allows_low_last_id:
                deleted_id = min(deleted_id, part.last_id)
            highest_id = max(deleted_id, part.last_id)
            yield "XSETID", name, id_text(highest_id), "MAXDELETEDID", id_text(deleted_id)
        yield "XSETID", name, id_text(part.last_id), *self._entries_added(part)


def _make_pending(name: bytes, entries: list[Pending]) -> Iterator[RedisCommand]:
    for entry in entries:
        yield "XADD", name, id_text(entry.entry_id), "", ""
    delivery_of = attrgetter("group", "consumer", "idle_ms", "deliveries")
    for (group, consumer, idle_ms, deliveries), delivered in groupby(entries, delivery_of):
        ids = [id_text(entry.entry_id) for entry in delivered]
        options = "IDLE", idle_ms, "RETRYCOUNT", deliveries, "FORCE", "JUSTID"
        yield "XCLAIM", name, group, consumer, 0, *ids, *options
    yield "XTRIM", name, "MAXLEN", 0
    yield "XSETID", name, "0-0"
