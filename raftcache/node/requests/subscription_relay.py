"""Passes the changes of each Redis gateway's subscriptions on to the other gateways.

The leader treats an update as opaque bytes, and keeps it only until all gateways have fetched it.
Updates are not written to the log. A gateway may have missed updates if it is new or the leader has
changed. In both cases a new *epoch* begins, and every gateway resends all its subscriptions.
"""

from collections import deque
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Final, NamedTuple

from raftcache.limits import GATEWAYS_MAX
from raftcache.node.context import NodeContext
from raftcache.node.messages.pending import Pending
from raftcache.operations import UNSERVED_CHANNELS_MAX
from raftcache.store.model.records import NEVER

SILENCE_MS: Final = 10_000
"""A gateway that has not polled for this long is forgotten."""
SETTLE_MS: Final = 5_000
"""How long a new leader waits for polls before it reports its list of gateways as complete."""
INBOX_BYTES_MAX: Final = 4 << 20
"""A gateway is forgotten if its unfetched updates exceed this size."""
UPDATES_PER_REPLY: Final = 16
_UPDATE_OVERHEAD_BYTES: Final = 200


class _Update(NamedTuple):
    number: int
    sender: str
    data: bytes


class _Waiting(NamedTuple):
    pending: Pending
    until_ms: int


@dataclass(slots=True)
class _Gateway:
    polled_ms: int
    inbox: deque[_Update] = field(default_factory=deque)
    inbox_bytes: int = 0
    is_awaited: bool = True
    """Whether senders wait for this gateway. After a timeout, it is False until the next poll."""
    poll: _Waiting | None = None
    sends: deque[tuple[int, _Waiting]] = field(default_factory=deque)
    """The numbers and requests of its unconfirmed updates, which are answered in this order.

    A gateway sends one update at a time, but a copy of a retried request may arrive at any time.
    The inboxes of the other gateways hold the same updates, and so limit this queue.
    """
    unserved: list[str] = field(default_factory=list)

    def acknowledge(self, number: int) -> None:
        while self.lacks(number):
            self.inbox_bytes -= _UPDATE_OVERHEAD_BYTES + len(self.inbox.popleft().data)

    def lacks(self, number: int) -> bool:
        return bool(self.inbox) and self.inbox[0].number <= number


class SubscriptionRelay:
    """Answers ``redis_subscriptions`` at the leader."""

    def __init__(self, node: NodeContext, process_id: int) -> None:
        self._node = node
        self._process_id = process_id
        self._epoch_numbers = count()
        self._gateways: dict[str, _Gateway] = {}
        self._epoch = ""
        self._last_number = 0
        self._complete_ms = 0

    def add(self, pending: Pending) -> None:
        """Handle a gateway's poll, update or unserved channels, or its notice that it stops."""
        arguments = pending.request.arguments
        name = arguments["gateway"]
        until_ms = min(self._node.now_ms + arguments["wait_ms"], pending.deadline_ms)
        waiting = _Waiting(pending, until_ms)
        if "unserved" in arguments:
            if name in self._gateways:
                self._gateways[name].unserved = arguments["unserved"]
            self._node.replies.result(pending, {})
        elif "update" not in arguments:
            self._add_poll(name, waiting)
        elif name in self._gateways:
            self._add_update(name, waiting)
        else:  # Its next poll begins an epoch.
            self._node.replies.result(pending, {"epoch": None})
        if arguments["leave"] and name in self._gateways:
            self._forget(name)
        self.answer_due()

    @property
    def next_deadline_ms(self) -> int:
        """When the first poll or update has waited long enough, or ``NEVER``."""
        gateways = self._gateways.values()
        requests = [gateway.poll for gateway in gateways if gateway.poll]
        requests += [gateway.sends[0][1] for gateway in gateways if gateway.sends]
        return min([waiting.until_ms for waiting in requests], default=NEVER)

    def answer_due(self) -> None:
        """Forget the silent gateways, and answer the requests that need not wait any longer."""
        now_ms = self._node.now_ms
        for name, gateway in list(self._gateways.items()):
            if now_ms - gateway.polled_ms >= SILENCE_MS or gateway.inbox_bytes > INBOX_BYTES_MAX:
                self._forget(name)
        for gateway in self._gateways.values():
            if gateway.poll and (
                gateway.inbox
                or now_ms >= gateway.poll.until_ms
                or gateway.poll.pending.request.arguments["epoch"] != self._epoch
            ):
                self._answer_poll(gateway)
            self._confirm_fetched(gateway)

    def count_gateways(self, elected_ms: int) -> int | None:
        """Return the number of gateways, or None unless this node has led long enough to know."""
        node = self._node
        if not node.raft.is_leader or (not self._gateways and node.now_ms < elected_ms + SETTLE_MS):
            return None
        return len(self._gateways)

    def unserved_channels(self) -> list[str]:
        """Return some of the subscriptions to keyspace events that are never published."""
        names = {name for gateway in self._gateways.values() for name in gateway.unserved}
        return sorted(names)[:UNSERVED_CHANNELS_MAX]

    def end_all(self) -> None:
        """Forget all gateways, because this node no longer leads."""
        for gateway in self._gateways.values():
            self._answer_poll(gateway)
            self._give_up_sends(gateway)
        self._gateways.clear()

    def _add_poll(self, name: str, waiting: _Waiting) -> None:
        if name not in self._gateways:
            if len(self._gateways) >= GATEWAYS_MAX:
                self._node.replies.refuse_overloaded(waiting.pending, "has too many gateways")
                return
            self._begin_epoch(name)
        gateway = self._gateways[name]
        self._answer_poll(gateway)
        gateway.poll = waiting
        gateway.polled_ms = self._node.now_ms
        gateway.is_awaited = True
        arguments = waiting.pending.request.arguments
        if arguments["epoch"] == self._epoch:
            gateway.acknowledge(arguments["after"])

    def _begin_epoch(self, newcomer: str) -> None:
        now_ms = self._node.now_ms
        # The other gateways are all silent if this node was paused.
        if all(now_ms - other.polled_ms >= SETTLE_MS for other in self._gateways.values()):
            self._complete_ms = now_ms + SETTLE_MS
        self._gateways[newcomer] = _Gateway(now_ms)
        # A term has one leader (§5.2). The process tells the terms of a restored cluster apart.
        term = self._node.raft.current_term
        self._epoch = f"{self._process_id:x}-{term:x}-{next(self._epoch_numbers):x}"

    def _add_update(self, name: str, waiting: _Waiting) -> None:
        sender = self._gateways[name]
        self._last_number += 1
        sender.sends.append((self._last_number, waiting))
        update = _Update(self._last_number, name, waiting.pending.request.arguments["update"])
        for gateway in self._gateways.values():
            if gateway is not sender:
                gateway.inbox.append(update)
                gateway.inbox_bytes += _UPDATE_OVERHEAD_BYTES + len(update.data)

    def _confirm_fetched(self, sender: _Gateway) -> None:
        while sender.sends:
            number, waiting = sender.sends[0]
            behind = [other for other in self._gateways.values() if other.lacks(number)]
            awaited = [other for other in behind if other.is_awaited and other is not sender]
            if awaited and self._node.now_ms < waiting.until_ms:
                return
            self._answer_send(sender, self._epoch)
            if not sender.sends:  # Otherwise this was an old copy, which may have had little time.
                for gateway in awaited:
                    gateway.is_awaited = False

    def _forget(self, name: str) -> None:
        self._answer_poll(self._gateways[name])
        self._give_up_sends(self._gateways.pop(name))

    def _answer_poll(self, gateway: _Gateway) -> None:
        waiting, gateway.poll = gateway.poll, None
        if waiting is not None:
            fields = {
                "epoch": self._epoch,
                "gateways": list(self._gateways),
                "complete": self._node.now_ms >= self._complete_ms,
                "updates": list(islice(gateway.inbox, UPDATES_PER_REPLY)),
            }
            self._node.replies.result(waiting.pending, fields)

    def _give_up_sends(self, gateway: _Gateway) -> None:
        while gateway.sends:
            self._answer_send(gateway, None)

    def _answer_send(self, gateway: _Gateway, epoch: str | None) -> None:
        """Tell a sender in which epoch its oldest update was relayed. None: it may be lost."""
        _, waiting = gateway.sends.popleft()
        self._node.replies.result(waiting.pending, {"epoch": epoch})
