"""Counts the subscribers of each channel and each pattern, across all gateways."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Annotated, Final, TypeAlias

import msgspec

from raftcache.gateway.redis.commands.patterns import Pattern
from raftcache.gateway.redis.limits import PATTERN_BYTES_MAX, REMOTE_SUBSCRIPTIONS_BYTES_MAX

SUBSCRIPTION_BYTES: Final = 500
"""The memory of a subscription besides its name."""

Matcher: TypeAlias = Callable[[bytes], object]
"""Tells whether a pattern matches a channel."""
Topic: TypeAlias = tuple[Annotated[bytes, msgspec.Meta(max_length=PATTERN_BYTES_MAX)], bool]
"""A name, and whether it is a pattern."""


class Update(msgspec.Struct, array_like=True):
    """The new numbers of subscribers at one gateway."""

    sequence: int
    counts: list[tuple[Topic, Annotated[int, msgspec.Meta(ge=0, lt=2**31)]]]
    is_first: bool
    """Whether this update begins a full list of the gateway's topics."""
    is_last: bool
    """Whether no further topics are waiting to be sent."""


@dataclass(slots=True)
class _Peer:
    """The subscribers of another gateway."""

    counts: dict[Topic, int] = field(default_factory=dict)
    sequence: int = 0
    unlisted: set[Topic] | None = None
    """The previously known topics that the incoming full list has not included yet."""
    is_known: bool = False


class SubscriberCounts:
    """The sums over all gateways, in ``by_channel`` and ``by_pattern``."""

    def __init__(self) -> None:
        self.by_channel: dict[bytes, int] = {}
        self.by_pattern: dict[bytes, int] = {}
        self._matchers: dict[bytes, Matcher] = {}
        self._peers: dict[str, _Peer] = {}
        self._remote_bytes = 0

    def count_receivers(self, channel: bytes) -> int:
        """Return how many subscriptions would get a message."""
        by_patterns = sum(self.by_pattern[name] for name in self.patterns_of(channel))
        return self.by_channel.get(channel, 0) + by_patterns

    def patterns_of(self, channel: bytes) -> list[bytes]:
        """Return the patterns that match a channel."""
        if not channel:  # In Redis, not even `*` matches it.
            return [b""] if b"" in self._matchers else []
        return [name for name, matches in self._matchers.items() if matches(channel)]

    def add(self, topic: Topic, change: int) -> None:
        """Add ``change`` to the number of subscribers of a channel or a pattern."""
        name, is_pattern = topic
        sums = self.by_pattern if is_pattern else self.by_channel
        if is_pattern and name not in sums:
            self._matchers[name] = Pattern(name).matches
        sums[name] = sums.get(name, 0) + change
        if not sums[name]:
            del sums[name]
            if is_pattern:
                del self._matchers[name]

    def knows(self, gateway: str) -> bool:
        """Return whether another gateway has listed all its topics."""
        return gateway in self._peers and self._peers[gateway].is_known

    def apply(self, gateway: str, update: Update) -> None:
        """Apply the update of another gateway, unless it is outdated or a duplicate."""
        peer = self._peers.setdefault(gateway, _Peer())
        if update.sequence <= peer.sequence:
            return
        peer.sequence = update.sequence
        if update.is_first:
            peer.unlisted = set(peer.counts)
        for topic, count in update.counts:
            self._set(peer, topic, count)
        if peer.unlisted is None:
            return
        peer.unlisted.difference_update(topic for topic, _ in update.counts)
        if update.is_last:
            for topic in peer.unlisted:
                self._set(peer, topic, 0)
            peer.unlisted, peer.is_known = None, True

    def keep_only(self, gateways: Collection[str]) -> None:
        """Stop counting the subscribers of any gateway that is not in ``gateways``."""
        for gateway in self._peers.keys() - gateways:
            peer = self._peers.pop(gateway)
            for topic in list(peer.counts):
                self._set(peer, topic, 0)

    def _set(self, peer: _Peer, topic: Topic, count: int) -> None:
        before = peer.counts.get(topic, 0)
        growth = (bool(count) - bool(before)) * (SUBSCRIPTION_BYTES + len(topic[0]))
        if count == before or self._remote_bytes + growth > REMOTE_SUBSCRIPTIONS_BYTES_MAX:
            return
        self._remote_bytes += growth
        self.add(topic, count - before)
        if count:
            peer.counts[topic] = count
        else:
            del peer.counts[topic]
