"""Requests that wait for a leader, the log, a read index or the reply of another node.

A request waits in one place at a time and is answered once. Requests that arrived together are kept
together, so that checking deadlines costs one comparison for each group.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, Final, TypeAlias

import msgspec

from ...protocol.requests import Request
from ...raft.types import Index, ServerId, Term
from ...store.commands import Batch, Get, IdempotentBatch, IdempotentCommand, Range

TRANSFER_OP = "leader_transfer"
"""A leader that was forwarded this request may reply after it has stepped down: that is how a
transfer ends."""

_READS: Final = frozenset({Get, Range})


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


class ProposedGroup(RequestGroup):
    """The requests of one log entry, in the order of its commands.

    The results of the entry have the same order, so a request that was answered early leaves None
    in its place.
    """

    __slots__ = ("keys", "repeated", "size_bytes", "slots")

    def __init__(
        self, requests: list[Pending], term: Term, slots: list[Pending | None] | None = None
    ) -> None:
        super().__init__(requests, term)
        self.slots: list[Pending | None] = list(requests) if slots is None else slots
        self.size_bytes = 0
        """The size of the entry."""
        self.keys: list[Hashable] = []
        """The idempotency keys of the requests that have one."""
        self.repeated: list[tuple[int, Pending]] = []
        """Repeated requests, each with the position of the command that it repeats."""

    def join(self, position: int, pending: Pending) -> None:
        """Let a repeated request wait for the result of the command at ``position``."""
        self.repeated.append((position, pending))
        self.requests.append(pending)
        self.deadline_ms = min(self.deadline_ms, pending.deadline_ms)

    def waiting(self) -> Iterator[Pending]:
        """Yield all requests without a reply."""
        yield from (pending for pending in self.slots if pending is not None)
        yield from (pending for _, pending in self.repeated)

    def take_expired(self, now_ms: int) -> list[Pending]:
        """Remove and return the requests whose deadline has passed."""
        expired = super().take_expired(now_ms)
        if expired:
            gone = {id(pending) for pending in expired}
            self.slots = [
                None if pending is None or id(pending) in gone else pending
                for pending in self.slots
            ]
            self.repeated = [each for each in self.repeated if id(each[1]) not in gone]
        return expired


def idempotency_key_of(command: Any) -> Hashable | None:
    """Return a value that a write shares only with its repetitions.

    The state machine treats commands with the same session, number and digest as one. If ``ack`` is
    the same too, applying one of them is enough. None means that some of the writes have no
    sequence number, so every copy must be applied.
    """
    kind = type(command)
    if kind is IdempotentBatch:
        return (command.session, command.first_seq, command.ack, command.digests)
    if kind is IdempotentCommand:
        return (command.session, command.seq, command.ack, command.digest)
    if kind is not Batch:
        return None
    keys: list[Hashable] = []
    for op in command.ops:
        key = op if type(op) in _READS else idempotency_key_of(op)
        if key is None:
            return None
        keys.append(key)
    return tuple(keys)


class ForwardedRequests:
    """Requests that were forwarded to a leader, by number.

    The numbers continue from ``last_number``, which differs for each process of a node. So a late
    reply to an earlier process is not taken for a reply to this one.
    """

    def __init__(self, last_number: int) -> None:
        self._by_number: dict[int, tuple[Pending, ServerId, Term]] = {}
        self._last_number = last_number
        self._next_deadline_ms = 0

    def __len__(self) -> int:
        """Return how many requests wait."""
        return len(self._by_number)

    def __iter__(self) -> Iterator[Pending]:
        """Yield the requests that wait."""
        return (pending for pending, _, _ in self._by_number.values())

    def add(self, pending: Pending, leader: ServerId, term: Term) -> int:
        """Record that ``pending`` is forwarded to the leader of this term; return its number."""
        self._last_number += 1
        if not self._by_number or pending.deadline_ms < self._next_deadline_ms:
            self._next_deadline_ms = pending.deadline_ms
        self._by_number[self._last_number] = (pending, leader, term)
        return self._last_number

    def take(self, number: int) -> Pending | None:
        """Remove and return the request with this number, or None if it was answered."""
        found = self._by_number.pop(number, None)
        return None if found is None else found[0]

    def take_expired(self, now_ms: int) -> list[Pending]:
        """Remove and return the requests whose deadline has passed."""
        if not self._by_number or now_ms < self._next_deadline_ms:
            return []
        numbers = [
            number
            for number, (pending, _, _) in self._by_number.items()
            if pending.deadline_ms <= now_ms
        ]
        expired = [self._by_number.pop(number)[0] for number in numbers]
        self._next_deadline_ms = min(
            (pending.deadline_ms for pending, _, _ in self._by_number.values()), default=0
        )
        return expired

    def take_all(self) -> list[Pending]:
        """Remove and return all requests."""
        found, self._by_number = self._by_number, {}
        return [pending for pending, _, _ in found.values()]

    def take_other_than(self, leader: ServerId, term: Term) -> list[Pending]:
        """Remove and return the requests that were sent to another leader or in another term.

        Transfers of the leadership stay: only the former leader knows whether they succeeded.
        """
        numbers = [
            number
            for number, (pending, target, target_term) in self._by_number.items()
            if (target != leader or target_term != term) and pending.request.op != TRANSFER_OP
        ]
        return [self._by_number.pop(number)[0] for number in numbers]


class ProposedTable:
    """Requests whose entry is in the log but not yet applied, by the index of the entry."""

    def __init__(self) -> None:
        self._by_index: dict[Index, ProposedGroup] = {}
        self.request_count = 0
        """How many requests wait."""
        self.bytes = 0
        """The size of the proposals that are not yet applied. It is limited."""
        self._by_key: dict[Hashable, tuple[ProposedGroup, int]] = {}
        """The group that has the command with an idempotency key, and its position there."""

    def join(self, requests: list[Pending], term: Term) -> tuple[list[Pending], list[Pending]]:
        """Let repeated requests wait for the entry of ``term`` that holds the original.

        Return the others in two lists: those to propose now, and those that repeat one of these.
        """
        new: list[Pending] = []
        again: list[Pending] = []
        seen: set[Hashable] = set()
        for pending in requests:
            key = idempotency_key_of(pending.request.command)
            if key is None:
                new.append(pending)
                continue
            group, position = self._by_key.get(key, (None, 0))
            if group is not None and group.term == term:
                group.join(position, pending)
                self.request_count += 1
            elif key in seen:
                again.append(pending)
            else:
                seen.add(key)
                new.append(pending)
        return new, again

    def add(self, index: Index, group: ProposedGroup, size_bytes: int) -> None:
        """Record that ``group`` waits for the entry at ``index``."""
        for position, pending in enumerate(group.slots):
            key = None if pending is None else idempotency_key_of(pending.request.command)
            if key is not None:
                self._by_key[key] = (group, position)
                group.keys.append(key)
        self._by_index[index] = group
        self.request_count += len(group.requests)
        group.size_bytes = size_bytes
        self.bytes += size_bytes

    def take(self, index: Index, term: Term) -> ProposedGroup | None:
        """Remove and return the requests of this entry. Index and term must be as proposed.

        Requests whose entry was replaced by one of another term stay for :meth:`take_all`.
        """
        group = self._by_index.get(index)
        if group is None or group.term != term:
            return None
        del self._by_index[index]
        for key in group.keys:
            self._by_key.pop(key, None)
        self.request_count -= len(group.requests)
        self.bytes -= group.size_bytes
        return group

    def __len__(self) -> int:
        """Return how many entries are not yet applied."""
        return len(self._by_index)

    def take_all(self) -> Iterator[Pending]:
        """Remove and yield all requests, because the leadership is lost."""
        groups, self._by_index = self._by_index, {}
        self.bytes = self.request_count = 0
        self._by_key = {}
        for group in groups.values():
            yield from group.waiting()

    def take_expired(self, now_ms: int) -> Iterable[Pending]:
        """Remove and return the requests whose deadline has passed."""
        expired: list[Pending] = []
        for group in self._by_index.values():
            expired += group.take_expired(now_ms)
        self.request_count -= len(expired)
        return expired


class HeldBytes:
    """Limits the size of waiting requests, without counting each one that is answered.

    Requests are added up as they arrive. When the sum reaches the limit, those that still wait
    are counted again, but at most once in a millisecond.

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
            self._size_bytes = sum([len(one.frame) for one in self._waiting()])
        if self._size_bytes >= self._bytes_max:
            return False
        self._size_bytes += len(pending.frame)
        return True
