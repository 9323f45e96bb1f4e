"""The flags of ``notify-keyspace-events``, which the cluster stores in one key."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import product
from typing import Final

from raftcache.client.raw import Kind, Operation, request
from raftcache.common.formats.redis_databases import NOTIFICATION_FLAGS_KEY
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.operations import KeyEvent, SelectedEvent

SETTING: Final = "notify-keyspace-events"
VALID_FLAGS: Final = "Ag$lshzxeKEtmdn"
UNPUBLISHED: Final = {"m": "keymiss", "n": "new"}
"""The flags that enable nothing here, with their events in Redis."""

_ALL_CLASSES: Final = "g$lshzxetd"
"""What the flag ``A`` stands for, in the order in which Redis shows it."""
_OF_KEYS: Final[Mapping[str, KeyEvent]] = {"$": "set", "g": "del", "x": "expired", "e": "evicted"}
_CHANGED: Final[Mapping[str, SelectedEvent]] = {
    "l": "changed:list",
    "h": "changed:hash",
    "s": "changed:set",
    "z": "changed:zset",
    "t": "changed:stream",
}
_EMPTIED: Final[Mapping[str, SelectedEvent]] = {
    "l": "emptied:list",
    "h": "emptied:hash",
    "s": "emptied:set",
    "z": "emptied:zset",
}


@dataclass(frozen=True)
class NotificationFlags:
    """The enabled flags, with ``A`` expanded. Until flags are set, all events are enabled."""

    letters: frozenset[str] = frozenset(_ALL_CLASSES + "KE")
    are_set: bool = False

    @classmethod
    def parse(cls, value: bytes | None) -> "NotificationFlags":
        """Return the valid flags in a value. None stands for flags that were never set."""
        if value is None:
            return cls()
        valid = "".join(flag for flag in VALID_FLAGS if flag.encode() in value)
        return cls(frozenset(valid.replace("A", _ALL_CLASSES)), are_set=True)

    def __str__(self) -> str:
        """Return the flags as Redis 7.0 shows them, which leaves out ``n`` after ``A``."""
        order = "AKEm" if self.letters.issuperset(_ALL_CLASSES) else f"{_ALL_CLASSES}nKEm"
        return "".join(flag for flag in order if flag == "A" or flag in self.letters)

    @property
    def enabled(self) -> set[tuple[str, str]]:
        """The pairs of a kind of channel and a class of events that are published."""
        return set(product(self.letters & {"K", "E"}, self.letters & {*_OF_KEYS, *_CHANGED}))

    @cached_property
    def events(self) -> Mapping[SelectedEvent, KeyEvent]:
        """The events to ask the nodes for, each with the name under which it is published."""
        letters = self.letters
        changes = [event for flag, event in _CHANGED.items() if flag in letters]
        if len(changes) == len(_CHANGED):
            changes = ["changed"]
        if "g" not in letters:  # Otherwise `del` reports the removal of the last element.
            changes += [event for flag, event in _EMPTIED.items() if flag in letters]
        events: dict[SelectedEvent, KeyEvent] = dict.fromkeys(changes, "changed")
        events.update((event, event) for flag, event in _OF_KEYS.items() if flag in letters)
        return events


async def read_flags(backend: Backend) -> tuple[NotificationFlags, int]:
    """Return the stored flags, and the revision that has set them or 0.

    Raises:
        RequestError: No majority has answered.
    """
    # Unlike `get`, a range counts neither as a hit nor as a miss.
    span: Operation = {"start": NOTIFICATION_FLAGS_KEY, "end": NOTIFICATION_FLAGS_KEY + b"\0"}
    reply = await request(backend.client, "range", span, Kind.READ, backend.seconds)
    if not reply["items"]:
        return NotificationFlags(), 0
    [item] = reply["items"]
    return NotificationFlags.parse(item.get("value")), item["mod_rev"]
