"""Delivers published messages to the subscribers of a gateway.

``PUBLISH`` sets and deletes the key of its channel, so a message is a change in the history. A
gateway with subscribers watches these keys. If it misses a change, it closes their connections.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from ....client.raw import Fields
from ....common.redis_databases import CHANNELS_PREFIX
from ....errors import Compacted, RequestError
from ..cluster.backend import Backend
from ..cluster.watches import POLL_TIMEOUT_MS, RETRY_SECONDS, Watch
from ..links import Link
from ..resp.replies import Encoded, push
from .counts import SUBSCRIPTION_BYTES
from .exchange import SubscriberExchange

PUSHES_PER_TURN: Final = 5_000
WRITES_PER_TURN: Final = 50
"""Delivery yields to the event loop after this many messages or socket writes."""

_log = logging.getLogger("raftcache.gateway")


@dataclass(slots=True, eq=False)
class Subscriber:
    """The subscriptions of one connection."""

    link: Link
    channels: dict[bytes, None] = field(default_factory=dict)
    patterns: dict[bytes, None] = field(default_factory=dict)
    count: int = 0
    buffered_bytes: int = 0

    def names(self, *, is_pattern: bool) -> dict[bytes, None]:
        """Return its patterns or its channels."""
        return self.patterns if is_pattern else self.channels


class Channels:
    """The subscriptions of all connections. ``by_channel`` and ``by_pattern`` list them."""

    def __init__(self, backend: Backend, exchange: SubscriberExchange) -> None:
        self.by_channel: dict[bytes, dict[Subscriber, None]] = {}
        self.by_pattern: dict[bytes, dict[Subscriber, None]] = {}
        self.exchange = exchange
        self._backend = backend
        self._listeners: set[Subscriber] = set()
        """The subscribers that have or await subscriptions. The watch runs while there are any."""
        self._watch: Watch | None = None
        self._is_catching_up = False
        self._next_attempt: asyncio.Future[bool] | None = None
        """The next attempt to catch up, shared by all callers that arrive before it starts."""
        self._unflushed: dict[Subscriber, None] = {}

    async def catch_up(self, subscriber: Subscriber) -> bool:
        """Wait until all messages published so far are delivered.

        Return False if no majority has answered in time. A subscription that is added afterwards
        receives exactly the later messages.
        """
        await self.exchange.has_started.wait()
        self._listeners.add(subscriber)
        if self._next_attempt is None:
            self._next_attempt = asyncio.get_running_loop().create_future()
        if not self._is_catching_up:
            self._is_catching_up = True
            self._backend.start(self._catch_up_all())
        return await asyncio.shield(self._next_attempt)

    def subscribe(self, subscriber: Subscriber, name: bytes, *, is_pattern: bool) -> None:
        """Add a subscription to a channel or a pattern, after :meth:`catch_up`."""
        names = subscriber.names(is_pattern=is_pattern)
        if name in names:
            return
        names[name] = None
        subscriber.count += 1
        subscriber.buffered_bytes += SUBSCRIPTION_BYTES + len(name)
        self._listeners.add(subscriber)
        subscribers = self.by_pattern if is_pattern else self.by_channel
        subscribers.setdefault(name, {})[subscriber] = None
        self.exchange.set_count((name, is_pattern), len(subscribers[name]))

    def unsubscribe(self, subscriber: Subscriber, name: bytes, *, is_pattern: bool) -> None:
        """Remove a subscription, if it exists."""
        names = subscriber.names(is_pattern=is_pattern)
        if name not in names:
            return
        del names[name]
        subscriber.count -= 1
        subscriber.buffered_bytes -= SUBSCRIPTION_BYTES + len(name)
        if not subscriber.count:
            self._listeners.discard(subscriber)
        subscribers = self.by_pattern if is_pattern else self.by_channel
        del subscribers[name][subscriber]
        self.exchange.set_count((name, is_pattern), len(subscribers[name]))
        if not subscribers[name]:
            del subscribers[name]

    def remove(self, subscriber: Subscriber) -> None:
        """Remove all subscriptions of a connection."""
        for is_pattern in (False, True):
            for name in [*subscriber.names(is_pattern=is_pattern)]:
                self.unsubscribe(subscriber, name, is_pattern=is_pattern)
        self._listeners.discard(subscriber)

    async def _catch_up_all(self) -> None:
        """Deliver the messages published so far, and wake the callers of :meth:`catch_up`.

        If the cluster does not answer in time, the callers that arrived meanwhile fail as well.
        """
        while (attempt := self._take_next_attempt()) is not None:
            deadline = time.monotonic() + self._backend.seconds
            while not (is_done := await self._try_to_catch_up()) and time.monotonic() < deadline:
                pass
            attempt.set_result(is_done)
            if not is_done and (following := self._take_next_attempt()) is not None:
                following.set_result(False)
        self._is_catching_up = False

    def _take_next_attempt(self) -> asyncio.Future[bool] | None:
        attempt, self._next_attempt = self._next_attempt, None
        return attempt

    async def _try_to_catch_up(self) -> bool:
        try:
            if (watch := self._watch) is None:
                watch = Watch(self._backend, {"prefix": CHANNELS_PREFIX})
                watch.next_rev = await watch.present_rev()
                self._watch = watch
                self._backend.start(self._follow(watch))
            else:
                with self._closing_after_gap(watch):
                    await self._reach(watch, await watch.present_rev())
        except RequestError:
            return False
        return watch is self._watch

    async def _reach(self, watch: Watch, rev: int) -> None:
        while watch.next_rev < rev and watch is self._watch:
            before = watch.next_rev
            await self._poll(watch, 0)
            if watch.next_rev == before:  # The node is behind.
                await asyncio.sleep(RETRY_SECONDS)

    async def _follow(self, watch: Watch) -> None:
        while self._listeners and watch is self._watch:
            with contextlib.suppress(RequestError), self._closing_after_gap(watch):
                await self._poll(watch, POLL_TIMEOUT_MS)
        if watch is self._watch:
            self._watch = None

    @contextlib.contextmanager
    def _closing_after_gap(self, watch: Watch) -> Iterator[None]:
        """End a watch that has missed changes, and the connections that rely on it."""
        try:
            yield
        except Exception as error:
            is_gap = isinstance(error, Compacted)
            if isinstance(error, RequestError) and not is_gap:
                raise
            if watch is not self._watch:
                return
            self._watch = None
            _log.warning(
                "closed the connections of %d subscribers, because messages were missed: if that"
                " happens often, raise limits.history",
                len(self._listeners),
                exc_info=not is_gap,
            )
            for subscriber in [*self._listeners]:
                self.remove(subscriber)
                subscriber.link.hang_up()

    async def _poll(self, watch: Watch, timeout_ms: int) -> None:
        """Deliver the next messages. Two polls may overlap, so each skips what was delivered."""
        events, next_rev = await watch.poll(timeout_ms)
        work = 0
        for event in events:
            if watch is not self._watch:
                return
            if event["rev"] < watch.next_rev:
                continue
            work += self._deliver(event)
            if event["is_last"]:
                watch.next_rev = event["rev"] + 1
                if work > PUSHES_PER_TURN:
                    work = 0
                    await asyncio.sleep(0)
        watch.next_rev = max(watch.next_rev, next_rev)
        if self._unflushed:
            await asyncio.shield(self._backend.start(self._flush()))

    def _deliver(self, event: Fields) -> int:
        """Add a message to the output of its subscribers; return a measure of that work."""
        if (message := event.get("value")) is None:
            return 1
        channel = event["key"][len(CHANNELS_PREFIX) :]
        counts = self.exchange.counts
        work = len(counts.by_pattern)
        if channel in self.by_channel:
            work += self._push(self.by_channel[channel], push(b"message", channel, message))
        for name in counts.patterns_of(channel):
            if subscribers := self.by_pattern.get(name):
                work += self._push(subscribers, push(b"pmessage", name, channel, message))
        return work

    def _push(self, subscribers: dict[Subscriber, None], message: Encoded) -> int:
        self._unflushed |= subscribers
        for subscriber in [*subscribers]:  # Slow subscribers are removed meanwhile.
            subscriber.link.push(message)
        return len(subscribers) * (1 + len(message.resp2) // 1_024)

    async def _flush(self) -> None:
        subscribers, self._unflushed = self._unflushed, {}
        for count, subscriber in enumerate(subscribers, 1):
            subscriber.link.flush()
            if not count % WRITES_PER_TURN:
                await asyncio.sleep(0)
