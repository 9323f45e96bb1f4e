"""Collects the changes of one action to one consumer group, and keeps its counts and its index."""

from raftcache.store.collections.sorted_tree import value_of, with_values
from raftcache.store.collections.values import Collection

from .records import (
    CONSUMER,
    GROUP,
    OWNED,
    PENDING,
    Consumer,
    Pending,
    decode_consumer,
    encode,
    group_of,
    with_length,
)


class GroupDraft:
    """A consumer group that is being changed. ``group`` and the consumers are changed in place.

    Raises:
        MissingError: The group does not exist.
    """

    __slots__ = ("_changes", "_consumers", "_key", "_name", "_stream", "group")

    def __init__(self, stream: Collection, name: bytes) -> None:
        self.group = group_of(stream, name)
        self._stream = stream
        self._key = GROUP + name
        self._name = with_length(name)
        self._consumers: dict[bytes, Consumer | None] = {}
        self._changes: dict[bytes, bytes | None] = {}

    def find_consumer(self, name: bytes) -> Consumer | None:
        """Return a consumer, or None if it does not exist."""
        if name not in self._consumers:
            value = value_of(self._stream.groups, CONSUMER + self._name + name)
            self._consumers[name] = None if value is None else decode_consumer(value)
        return self._consumers[name]

    def consumer(self, name: bytes, seen_ms: int) -> Consumer:
        """Return a consumer. A missing consumer is created with ``seen_ms``."""
        consumer = self.find_consumer(name)
        if consumer is None:
            consumer = self._consumers[name] = Consumer(seen_ms)
            self.group.consumers += 1
        return consumer

    def see(self, name: bytes, now_ms: int) -> None:
        """Record that a consumer is active, and create it if necessary."""
        self.consumer(name, now_ms).seen_ms = now_ms

    def remove_consumer(self, name: bytes) -> None:
        """Remove an existing consumer that has no pending entries."""
        self._consumers[name] = None
        self.group.consumers -= 1

    def set_pending(self, entry_id: bytes, old: Pending | None, new: Pending | None) -> None:
        """Add, replace or remove a pending entry. Its consumers must exist."""
        self._changes[PENDING + self._name + entry_id] = None if new is None else encode(new)
        if old is not None:
            self._count(old.consumer, entry_id, -1)
        if new is not None:
            self._count(new.consumer, entry_id, 1)
            self.group.pending_id_max = max(self.group.pending_id_max, entry_id)

    def _count(self, name: bytes, entry_id: bytes, change: int) -> None:
        consumer = self.find_consumer(name)
        assert consumer is not None, "each pending entry has a consumer"
        consumer.pending += change
        self.group.pending += change
        key = OWNED + self._name + with_length(name) + entry_id
        self._changes[key] = b"" if change > 0 else None

    def finish(self) -> Collection:
        """Return the changed stream, or the original stream if nothing has changed."""
        changes = self._changes
        changes[self._key] = encode(self.group)
        for name, consumer in self._consumers.items():
            changes[CONSUMER + self._name + name] = None if consumer is None else encode(consumer)
        return self._stream.with_groups(with_values(self._stream.groups, changes))
