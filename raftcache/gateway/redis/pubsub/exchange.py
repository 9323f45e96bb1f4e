"""Exchanges the numbers of subscribers with the other gateways, through the leader's relay.

Each gateway knows all numbers, so ``PUBLISH`` needs no request for them. A gateway that is alone
sends no updates: its long poll tells it when another gateway has started.
"""

import asyncio
import contextlib
from collections import OrderedDict
from typing import Final

import msgspec

from ....client.raw import Fields
from ....errors import BadRequest, RequestError, Unsupported
from ....operations import SUBSCRIPTIONS_OP
from ..cluster.nodes import Nodes
from ..cluster.watches import POLL_TIMEOUT_MS
from ..limits import PATTERN_BYTES_MAX
from .counts import SubscriberCounts, Topic, Update

PAUSE_SECONDS: Final = 0.01
"""The changes within this time after an update share the next update."""
RETRY_SECONDS: Final = 0.5
LEAVE_SECONDS: Final = 0.5
WAIT_SHARE: Final = 0.25
WAIT_SECONDS_MAX: Final = 5.0
"""The longest wait for a silent gateway. It is also limited to ``WAIT_SHARE`` of the timeout."""
_TOPIC_BYTES: Final = 12
"""The overhead of a channel or pattern in an update, in addition to its name."""

_decode: Final = msgspec.msgpack.Decoder(Update).decode


class SubscriberExchange:
    """Keeps ``counts`` up to date, here and at the other gateways."""

    def __init__(self, nodes: Nodes) -> None:
        self.counts = SubscriberCounts()
        self.has_started = asyncio.Event()
        """Set when the subscribers of the other gateways are known, or are no longer awaited."""
        self._nodes = nodes
        self._loop = asyncio.get_running_loop()
        self._own: dict[Topic, int] = {}
        self._unsent: OrderedDict[Topic, None] = OrderedDict()
        self._sends_all = False
        self._has_work = asyncio.Event()
        self._shared: asyncio.Future[None] | None = None
        """A future that completes when the other gateways have received the unsent counts."""
        self._sequence = 0
        self._epoch = ""
        self._fetched = 0
        self._peers: set[str] = set()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Begin the exchange."""
        self._tasks = [*map(self._nodes.backend.start, (self._follow(), self._send_updates()))]
        self._loop.call_later(self._wait_seconds, self.has_started.set)

    async def leave(self) -> None:
        """Tell the other gateways that this gateway stops, so that they do not wait for it."""
        for task in self._tasks:
            task.cancel()
        nothing = Update(self._sequence + 1, [], is_first=True, is_last=True)
        with contextlib.suppress(RequestError, TimeoutError):
            if self._epoch:
                await asyncio.wait_for(self._send(nothing, leave=True), LEAVE_SECONDS)

    def set_count(self, topic: Topic, count: int) -> None:
        """Record how many subscribers a topic has at this gateway."""
        self.counts.add(topic, count - self._own.pop(topic, 0))
        if count:
            self._own[topic] = count
        if self._peers:
            self._unsent[topic] = None
            self._has_work.set()

    def when_shared(self) -> asyncio.Future[None] | None:
        """Return a future that completes when all gateways know the latest subscriber counts.

        Return None if there is nothing to wait for.
        """
        if self._unsent and (self._shared is None or self._shared.done()):
            self._shared = self._loop.create_future()
            self._loop.call_later(self._wait_seconds, _finish, self._shared)
        return self._shared

    @property
    def _wait_seconds(self) -> float:
        return min(WAIT_SHARE * self._nodes.backend.seconds, WAIT_SECONDS_MAX)

    async def _follow(self) -> None:
        while True:
            position = {"epoch": self._epoch, "after": self._fetched}
            try:
                reply = await self._nodes.ask_leader(SUBSCRIPTIONS_OP, position, POLL_TIMEOUT_MS)
            except RequestError as error:
                # Compatibility with 0.3.0: its leader has no relay, so only own subscribers count.
                if isinstance(error, BadRequest | Unsupported):
                    self._epoch, self._peers = "", set()
                    self.counts.keep_only(())
                self.has_started.set()
                await asyncio.sleep(RETRY_SECONDS)
            else:
                self._learn(reply)

    def _learn(self, reply: Fields) -> None:
        self._peers = {*reply["gateways"]} - {self._nodes.gateway_id}
        if reply["epoch"] != self._epoch:
            self._epoch, self._fetched = reply["epoch"], 0
            self._send_all()
        for number, sender, data in reply["updates"]:
            self._fetched = number
            with contextlib.suppress(msgspec.DecodeError, RecursionError):  # Any reader can send.
                self.counts.apply(sender, _decode(data))
        if reply["complete"]:
            self.counts.keep_only(self._peers)
        if all(map(self.counts.knows, self._peers)):
            self.has_started.set()

    def _send_all(self) -> None:
        self._unsent = OrderedDict.fromkeys(self._own if self._peers else ())
        self._sends_all = True
        if self._peers:
            self._has_work.set()

    async def _send_updates(self) -> None:
        while True:
            await self._has_work.wait()
            update = self._next_update()
            shared = None
            if update.is_last:
                self._has_work.clear()
                shared, self._shared = self._shared, None
            try:
                await self._send(update)
            except RequestError:
                self._send_all()
                await asyncio.sleep(RETRY_SECONDS)
            _finish(shared)
            await asyncio.sleep(PAUSE_SECONDS if update.is_last else 0)

    def _next_update(self) -> Update:
        """Build the next update from as many unsent subscriber counts as fit into a message.

        A channel or pattern whose name is too long for any message is skipped.
        """
        counts = []
        room = self._nodes.message_bytes
        name_bytes_max = min(PATTERN_BYTES_MAX, room - _TOPIC_BYTES)
        while self._unsent:
            topic = next(iter(self._unsent))
            if len(topic[0]) <= name_bytes_max:
                room -= _TOPIC_BYTES + len(topic[0])
                if room < 0:
                    break
                counts.append((topic, self._own.get(topic, 0)))
            del self._unsent[topic]
        self._sequence += 1
        is_first, self._sends_all = self._sends_all, False
        return Update(self._sequence, counts, is_first, not self._unsent)

    async def _send(self, update: Update, *, leave: bool = False) -> None:
        fields = {"update": msgspec.msgpack.encode(update), "leave": leave}
        await self._nodes.ask_leader(SUBSCRIPTIONS_OP, fields, round(self._wait_seconds * 1_000))


def _finish(future: asyncio.Future[None] | None) -> None:
    if future is not None and not future.done():
        future.set_result(None)
