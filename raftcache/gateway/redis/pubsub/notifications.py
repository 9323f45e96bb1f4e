"""The channels of keyspace notifications, and which events a subscription needs.

Notifications can't be switched off, so a pattern gets them only if it asks for them by name. A
program that subscribes to ``*`` gets only published messages, as with the default of Redis.
"""

import re
from functools import lru_cache
from typing import Final

from ....operations import KEY_EVENTS, DatabaseEvent
from ..commands.databases import DATABASE_COUNT
from ..commands.patterns import Pattern, may_start_with
from .counts import Topic

KEYSPACE_PREFIXES: Final = [b"__keyspace@%d__:" % number for number in range(DATABASE_COUNT)]
KEYEVENT_CHANNELS: Final[dict[DatabaseEvent, bytes]] = {
    (database, event): b"__keyevent@%d__:%b" % (database, event.encode())
    for database in range(DATABASE_COUNT)
    for event in KEY_EVENTS
}

_asks_by_name: Final = re.compile(rb"__|keyspace|keyevent|^\*:(set|del|expired|evicted)\Z").search
_names_keyevent: Final = re.compile(rb"[_*?]+keyevent").match


def events_of(topic: Topic) -> frozenset[DatabaseEvent]:
    """Return the events whose notifications a channel or a pattern may get."""
    name, is_pattern = topic
    if not _asks_by_name(name):
        return frozenset()
    start = name[: name.find(b":") + 1]
    if start in KEYSPACE_PREFIXES:
        return _events_of_pattern(start)
    if is_pattern:
        return _events_of_pattern(name)
    return frozenset(event for event, channel in KEYEVENT_CHANNELS.items() if channel == name)


@lru_cache(maxsize=256)
def _events_of_pattern(pattern: bytes) -> frozenset[DatabaseEvent]:
    matches = Pattern(pattern).matches
    matches_keys = [may_start_with(pattern, prefix) for prefix in KEYSPACE_PREFIXES]
    return frozenset(
        (database, event)
        for (database, event), channel in KEYEVENT_CHANNELS.items()
        if matches_keys[database] or matches(channel)
    )


def is_unserved(topic: Topic) -> bool:
    """Return whether a subscription is for ``__keyevent`` channels, but for no published event."""
    name, is_pattern = topic
    if not _names_keyevent(name):
        return False
    if is_pattern:
        return not any(map(Pattern(name).matches, KEYEVENT_CHANNELS.values()))
    return name not in KEYEVENT_CHANNELS.values()


class NotificationTopics:
    """The channels and patterns of a gateway that get notifications."""

    def __init__(self) -> None:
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
        if events := events_of(topic):
            self._by_events.setdefault(events, set()).add(topic)
            if is_pattern:
                self.patterns[name] = Pattern(name)

    def remove(self, topic: Topic) -> None:
        """Handle the end of the last subscription to any topic."""
        name, is_pattern = topic
        if events := events_of(topic):
            self._by_events[events].remove(topic)
            if not self._by_events[events]:
                del self._by_events[events]
            if is_pattern:
                del self.patterns[name]
