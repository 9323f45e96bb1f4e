"""The channels of keyspace notifications, and which events a subscription needs.

Until flags are set, all events are enabled, but a pattern gets them only if it asks for them by
name. A subscriber of ``*`` then gets only published messages, as with the default of Redis.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from raftcache.gateway.redis.commands.databases import DATABASE_COUNT
from raftcache.gateway.redis.commands.patterns import Pattern, may_start_with
from raftcache.operations import KEY_EVENTS, DatabaseEvent, SelectedEvent

from .counts import Topic
from .flags import NotificationFlags

KEYSPACE_PREFIXES: Final = [b"__keyspace@%d__:" % number for number in range(DATABASE_COUNT)]
KEYEVENT_CHANNELS: Final[dict[DatabaseEvent, bytes]] = {
    (database, event): b"__keyevent@%d__:%b" % (database, event.encode())
    for database in range(DATABASE_COUNT)
    for event in KEY_EVENTS
}
_KEYEVENT_NAMES: Final = frozenset(KEYEVENT_CHANNELS.values())

_asks_by_name: Final = re.compile(rb"__|keyspace|keyevent|^\*:(set|del|expired|evicted)\Z").search
_names_keyevent: Final = re.compile(rb"[_*?]+keyevent").match
_is_of_keyspace: Final = re.compile(rb"__key(space|event)@[^:]*:").match


def events_of(topic: Topic, flags: NotificationFlags) -> frozenset[DatabaseEvent]:
    """Return the events whose notifications a channel or a pattern may get."""
    name, is_pattern = topic
    if not (flags.are_set or _asks_by_name(name)):
        return frozenset()
    start = name[: name.find(b":") + 1]
    if start in KEYSPACE_PREFIXES:
        return _events_of_pattern(start, flags)
    may_match = may_start_with(name, b"__key") if is_pattern else name in _KEYEVENT_NAMES
    return _events_of_pattern(name, flags) if may_match else frozenset()


@lru_cache(maxsize=256)
def _events_of_pattern(pattern: bytes, flags: NotificationFlags) -> frozenset[DatabaseEvent]:
    matches = Pattern(pattern).matches
    matches_keys = [may_start_with(pattern, prefix) for prefix in KEYSPACE_PREFIXES]
    return frozenset(
        (database, selected)
        for database in range(DATABASE_COUNT)
        for selected, event in flags.events.items()
        if ("K" in flags.letters and matches_keys[database])
        or ("E" in flags.letters and matches(KEYEVENT_CHANNELS[database, event]))
    )


def messages_of(
    database: int, selected: SelectedEvent, key: bytes, flags: NotificationFlags
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the channels and messages of a notification, as far as the flags enable them."""
    if event := flags.events.get(selected):
        if "K" in flags.letters:
            yield KEYSPACE_PREFIXES[database] + key, event.encode()
        if "E" in flags.letters:
            yield KEYEVENT_CHANNELS[database, event], key


def is_unserved(topic: Topic) -> bool:
    """Return whether a subscription is for ``__keyevent`` channels, but for no published event."""
    name, is_pattern = topic
    if not _names_keyevent(name):
        return False
    if is_pattern:
        return not any(map(Pattern(name).matches, KEYEVENT_CHANNELS.values()))
    return name not in _KEYEVENT_NAMES


def is_never_published(channel: bytes) -> bool:
    """Return whether a channel is for keyspace notifications, but gets none with any flags."""
    return bool(_is_of_keyspace(channel)) and not events_of((channel, False), NotificationFlags())


class NotificationTopics:
    """The channels and patterns of a gateway that get notifications with these flags."""

    def __init__(self, flags: NotificationFlags) -> None:
        self.flags = flags
        self.patterns: dict[bytes, Pattern] = {}
        self._by_events: dict[frozenset[DatabaseEvent], set[Topic]] = {}

    @property
    def events(self) -> frozenset[DatabaseEvent]:
        """The events that any topic needs."""
        return frozenset().union(*self._by_events)

    def needing(self, event: DatabaseEvent) -> list[Topic]:
        """Return the topics that may get the notifications of an event."""
        groups = self._by_events.items()
        return [topic for events, topics in groups if event in events for topic in topics]

    def add(self, topic: Topic) -> None:
        """Handle the first subscription to any topic."""
        name, is_pattern = topic
        if events := events_of(topic, self.flags):
            self._by_events.setdefault(events, set()).add(topic)
            if is_pattern:
                self.patterns[name] = Pattern(name)

    def remove(self, topic: Topic) -> None:
        """Handle the end of the last subscription to any topic."""
        name, is_pattern = topic
        if events := events_of(topic, self.flags):
            self._by_events[events].remove(topic)
            if not self._by_events[events]:
                del self._by_events[events]
            if is_pattern:
                del self.patterns[name]
