"""Keeps repeated writes out of the log.

A repetition waits for the entry of its original, or gets the result of it. This only saves work
during an overload: a repetition that reaches the log is recognised by the state machine.
"""

from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from raftcache.node.messages.pending import Pending, RequestGroup
from raftcache.raft.types import Index, Term
from raftcache.store.model.commands import (
    READS,
    Batch,
    IdempotentBatch,
    IdempotentCommand,
    Part,
)
from raftcache.store.model.records import NEVER
from raftcache.store.model.results import (
    BatchResult,
    CollectionResult,
    Failure,
    ReplyNotKept,
    Result,
)

REMEMBERED_WRITES_MAX = 100_000
"""How many writes the remembered batches may have. If the last batches of all clients don't fit,
each one is forgotten just before it is repeated."""

_NOT_REMEMBERED: Final = frozenset({Failure, ReplyNotKept, CollectionResult})
"""Results that can differ when the batch is repeated, or can be large."""


def idempotency_key_of(command: Part | None) -> Hashable | None:
    """Return a key that is equal for a write and its retries, and differs for other writes.

    The key consists of the session, the sequence number, ``ack`` and the digest. Of several
    commands with the same key, only one needs to be applied. Return None if a write in the command
    has no sequence number: then every copy must be applied.
    """
    if type(command) is IdempotentBatch:
        return (command.session, command.first_seq, command.ack, command.digests)
    if type(command) is IdempotentCommand:
        return (command.session, command.seq, command.ack, command.digest)
    if not isinstance(command, Batch):
        return None
    keys: list[Hashable] = []
    for op in command.ops:
        key = op if type(op) in READS else idempotency_key_of(op)
        if key is None:
            return None
        keys.append(key)
    return tuple(keys)


class ProposedGroup(RequestGroup):
    """The requests of one log entry, in the order of its commands.

    The results of the entry have the same order, so a request that was answered early leaves None
    in its place.
    """

    __slots__ = ("keys", "repeated", "size_bytes", "slots")

    def __init__(self, slots: list[Pending | None], term: Term, size_bytes: int) -> None:
        super().__init__([pending for pending in slots if pending is not None], term)
        self.slots = slots
        self.size_bytes = size_bytes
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

    def take_expired(self, now_ms: int) -> list[Pending]:
        """Remove and return the requests whose deadline has passed."""
        expired = super().take_expired(now_ms)
        if expired:
            gone = {id(pending) for pending in expired}
            self.slots = [
                None if pending is None or id(pending) in gone else pending
                for pending in self.slots
            ]
            self.repeated = [repeat for repeat in self.repeated if id(repeat[1]) not in gone]
        return expired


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

        Return the other requests in two lists: requests to propose now, and their repetitions.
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

    def join_waiting(self, requests: list[Pending], term: Term) -> list[Pending]:
        """Like :meth:`join`, but return all remaining requests in their original order."""
        if not self._by_key:
            return requests
        new, again = self.join(requests, term)
        if not again:
            return new
        remaining = {*map(id, new), *map(id, again)}
        return [pending for pending in requests if id(pending) in remaining]

    def add(self, index: Index, group: ProposedGroup) -> None:
        """Record that ``group`` waits for the entry at ``index``."""
        for position, pending in enumerate(group.slots):
            key = None if pending is None else idempotency_key_of(pending.request.command)
            if key is not None:
                self._by_key[key] = (group, position)
                group.keys.append(key)
        self._by_index[index] = group
        self.request_count += len(group.requests)
        self.bytes += group.size_bytes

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
        self.bytes = 0
        self.request_count = 0
        self._by_key = {}
        for group in groups.values():
            yield from group.requests

    @property
    def next_deadline_ms(self) -> int:
        """The earliest time at which a request may time out, or ``NEVER`` if no request waits."""
        return min([group.deadline_ms for group in self._by_index.values()], default=NEVER)

    def take_expired(self, now_ms: int) -> Iterable[Pending]:
        """Remove and return the requests whose deadline has passed."""
        expired: list[Pending] = []
        for group in self._by_index.values():
            expired += group.take_expired(now_ms)
        self.request_count -= len(expired)
        return expired


class AppliedBatches:
    """The results of the last numbered batches.

    The state machine applies a numbered batch once and gives repetitions the same result. That
    entry is committed, so the result is valid whoever leads, and needs no entry of its own. Batches
    with a failure are not remembered: some failures are temporary, such as ``window_full``.
    """

    def __init__(self) -> None:
        self._results: dict[Hashable, tuple[Result, int]] = {}
        """By idempotency key, with the number of writes; the oldest first."""
        self._writes = 0

    def add(self, command: Part | None, result: Result) -> None:
        """Remember the result of a command that is applied, if it is a numbered batch."""
        if type(command) is not IdempotentBatch or not isinstance(result, BatchResult):
            return
        if _NOT_REMEMBERED & set(map(type, result.results)):
            return
        key = idempotency_key_of(command)
        if key in self._results:
            return
        self._results[key] = (result, len(command.ops))
        self._writes += len(command.ops)
        while self._writes > REMEMBERED_WRITES_MAX:
            _, writes = self._results.pop(next(iter(self._results)))
            self._writes -= writes

    def result(self, command: Part) -> Result | None:
        """Return the result of a command that was applied, or None if it is not known."""
        if type(command) is not IdempotentBatch:
            return None
        return self._results.get(idempotency_key_of(command), (None, 0))[0]
