"""Requests that wait for a leader, the log, a read index or the reply of another node.

A request waits in one place at a time and is answered once. Requests that arrived together are kept
together, so that checking deadlines costs one comparison for each group.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import TypeAlias

import msgspec

from raftcache.protocol.requests import Request
from raftcache.raft.types import ServerId, Term
from raftcache.store.model.commands import Command
from raftcache.store.model.records import NEVER

WAITING_MAX = 20_000
"""How many requests may wait in one queue."""
TRANSFER_OP = "leader_transfer"
"""A leader that was forwarded this request may reply after it has stepped down: that is how a
transfer ends."""


class ClientOrigin(msgspec.Struct, frozen=True, gc=False):
    """The request came through a socket of this node: 0 for clients, 1 for administration."""

    socket: int
    envelope: list[bytes]


class PeerOrigin(msgspec.Struct, frozen=True, gc=False):
    """Another node has forwarded the request under this number."""

    peer: ServerId
    number: int


Origin: TypeAlias = ClientOrigin | PeerOrigin


class Pending(msgspec.Struct, frozen=True, gc=False):
    """A request without a reply yet. ``deadline_ms`` is a time of the loop's clock.

    ``frame`` is the request as it was received, because it may have to be forwarded.
    """

    origin: Origin
    request: Request
    frame: bytes
    deadline_ms: int
    waits_since_ms: int | None = None
    """The time from which the absolute expiry times of a write count (``absolute_expiries``)."""


def commands_of(writes: list[Pending]) -> list[Command]:
    """Return the command of each write."""
    return [command for pending in writes if (command := pending.request.command) is not None]


def take_expired(requests: list[Pending], now_ms: int) -> list[Pending]:
    """Remove and return the requests whose deadline has passed."""
    expired = [pending for pending in requests if pending.deadline_ms <= now_ms]
    if expired:
        requests[:] = [pending for pending in requests if pending.deadline_ms > now_ms]
    return expired


class RequestGroup:
    """Requests that wait for the same event."""

    __slots__ = ("deadline_ms", "requests", "term")

    def __init__(self, requests: list[Pending], term: Term = 0) -> None:
        self.requests = requests
        self.term = term
        self.deadline_ms = min([pending.deadline_ms for pending in requests], default=0)

    def take_expired(self, now_ms: int) -> list[Pending]:
        """Remove and return the requests whose deadline has passed."""
        if now_ms < self.deadline_ms:
            return []
        expired = take_expired(self.requests, now_ms)
        deadlines = (pending.deadline_ms for pending in self.requests)
        self.deadline_ms = min(deadlines, default=now_ms + 1_000)
        return expired


class ForwardedRequests:
    """Requests that were forwarded to a leader, by number.

    The numbers continue from ``last_number``, which differs for each process of a node. So a late
    reply to an earlier process is not taken for a reply to this process.
    """

    def __init__(self, last_number: int) -> None:
        self._by_number: dict[int, tuple[Pending, tuple[ServerId, Term]]] = {}
        self._last_number = last_number
        self._next_deadline_ms = 0

    def __len__(self) -> int:
        """Return how many requests wait."""
        return len(self._by_number)

    def __iter__(self) -> Iterator[Pending]:
        """Yield the requests that wait."""
        return (pending for pending, _ in self._by_number.values())

    @property
    def next_deadline_ms(self) -> int:
        """The earliest time at which a request may time out, or ``NEVER`` if no request waits."""
        return self._next_deadline_ms if self._by_number else NEVER

    def add(self, pending: Pending, leader: ServerId, term: Term) -> int:
        """Record that ``pending`` is forwarded to the leader of this term; return its number."""
        self._last_number += 1
        if not self._by_number or pending.deadline_ms < self._next_deadline_ms:
            self._next_deadline_ms = pending.deadline_ms
        self._by_number[self._last_number] = (pending, (leader, term))
        return self._last_number

    def take(self, number: int) -> Pending | None:
        """Remove and return the request with this number, or None if it was answered."""
        found = self._by_number.pop(number, None)
        return None if found is None else found[0]

    def take_expired(self, now_ms: int) -> list[Pending]:
        """Remove and return the requests whose deadline has passed."""
        if now_ms < self.next_deadline_ms:
            return []
        expired = self._take_if(lambda pending, _: pending.deadline_ms <= now_ms)
        self._next_deadline_ms = min((pending.deadline_ms for pending in self), default=0)
        return expired

    def take_all(self) -> list[Pending]:
        """Remove and return all requests."""
        return self._take_if(lambda *_: True)

    def take_reads_before(self, term: Term) -> list[Pending]:
        """Remove and return the reads that were sent to the leader of an earlier term."""
        return self._take_if(
            lambda pending, sent_to: sent_to[1] < term and pending.request.query is not None
        )

    def take_other_than(self, leader: ServerId, term: Term) -> list[Pending]:
        """Remove and return the requests that were sent to another leader or in another term.

        Transfers of the leadership stay: only the former leader knows whether they succeeded.
        """
        return self._take_if(
            lambda pending, sent_to: sent_to != (leader, term) and pending.request.op != TRANSFER_OP
        )

    def _take_if(self, is_taken: Callable[[Pending, tuple[ServerId, Term]], bool]) -> list[Pending]:
        numbers = [number for number, forwarded in self._by_number.items() if is_taken(*forwarded)]
        return [self._by_number.pop(number)[0] for number in numbers]


class HeldBytes:
    """Limits the total size of waiting requests.

    For speed, the total grows when a request arrives, but does not shrink when a request is
    answered. When the total reaches the limit, it is recomputed from the requests that still wait,
    at most once per millisecond.

    Args:
        bytes_max: the limit.
        waiting: returns the requests that wait now.
    """

    def __init__(self, bytes_max: int, waiting: Callable[[], Iterable[Pending]]) -> None:
        self._bytes_max = bytes_max
        self._waiting = waiting
        self._size_bytes = 0
        self._counted_ms = -1

    def admit(self, pending: Pending, now_ms: int) -> bool:
        """Count a request that is about to wait; False: too much waits already."""
        if self._size_bytes >= self._bytes_max and now_ms != self._counted_ms:
            self._counted_ms = now_ms
            self._size_bytes = sum([len(waiting.frame) for waiting in self._waiting()])
        if self._size_bytes >= self._bytes_max:
            return False
        self._size_bytes += len(pending.frame)
        return True
