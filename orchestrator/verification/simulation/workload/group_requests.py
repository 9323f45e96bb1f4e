"""Generates a simulated client's requests on streams with consumer groups."""

from collections.abc import Callable
from random import Random
from typing import Final, TypeVar

from raftcache.store.collections import actions as a

from ...generator import Fields, Request
from .collection_requests import VALUES

STREAMS: Final = ("loose-stream-0", "loose-stream-1")
GROUPS: Final = (*(b"g",) * 6, b"g\0", b"")
CONSUMERS: Final = (b"c", b"c\0", b"", b"\xff", b"long" * 10)
"""Some names are prefixes of other names, which must not mix their pending entries."""
IDLE_MS: Final = (0, 0, 20, 300)
_T = TypeVar("_T")


class GroupRequests:
    """The requests of one client, which acts as a producer, a consumer and an administrator."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._newest = 0
        """The last ID that a reply has shown, as a number. IDs are consecutive."""
        self._repairs: list[Request] = []

    def write(self, other: Callable[[], Request]) -> Request:
        """Return a random write. ``other`` generates the writes of whole keys."""
        random = self._random
        number = random.random()
        if self._repairs:
            return self._repairs.pop()
        if number < 0.04:
            return other()
        if number < 0.6:
            return "collection", self._on_stream(self.writing_action())
        actions = [self.writing_action() for _ in range(random.randint(1, 6))]
        steps = [{"op": "collection", **self._on_stream(action)} for action in actions]
        steps.append({"op": "collection_read", **self._on_stream(self.reading_action())})
        op, branch = random.choice((("group", "do"), ("txn", "then")))
        return op, {branch: steps}

    def read(self) -> Fields:
        """Return a read without idle times. The model knows the time only of reads in the log."""
        return self._on_stream(self._counting_action())

    def learn(self, request: Fields, reply: Fields) -> None:
        """Remember the last ID, and plan to replace a key of another type or a missing group."""
        if reply.get("last_id"):
            self._newest = int.from_bytes(reply["last_id"])
        if reply.get("error") == "wrong_type" and "action" in request:
            self._repairs = [("delete", {"key": request["key"]})]
        elif reply.get("unmet") in {"no_stream", "no_group"}:
            group = getattr(request["action"], "group", GROUPS[0])
            creation = a.CreateGroup(group, bytes(16), creates_stream=True)
            self._repairs = [("collection", self._on_stream(creation) | {"key": request["key"]})]

    def writing_action(self) -> a.WriteAction:
        """Return a random action that may change a stream."""
        random = self._random
        number = random.random()
        if number < 0.35:
            trim = self._optional(a.RemoveRange(a.Ranks(0, -13)))
            return a.AddEntry(random.choice(VALUES), 0, at_least=True, trim=trim)
        if number < 0.65:
            return self._delivery()
        if number < 0.75:
            return a.Acknowledge(random.choice(GROUPS), self._ids())
        return self._claim() if number < 0.83 else self._administration()

    def reading_action(self) -> a.ReadAction:
        """Return a random action that reads the consumer groups of a stream."""
        random, optional = self._random, self._optional
        group, consumer = self._names()
        filters = (optional(self._id()), optional(consumer), random.choice(IDLE_MS))
        actions: tuple[a.ReadAction, ...] = (
            self._counting_action(),
            a.Preview(self._delivery()),
            a.ListConsumers(group, optional(consumer) or b"", self._limit()),
            a.ListPending(group, optional(self._id()) or b"", self._limit(), *filters),
        )
        return random.choice(actions)

    def _counting_action(self) -> a.ReadAction:
        group = self._random.choice(GROUPS)
        listing = a.ListGroups(self._optional(group) or b"", self._limit())
        actions: tuple[a.ReadAction, ...] = (a.DescribeStream(), a.CountPending(group), listing)
        return self._random.choice(actions)

    def _delivery(self) -> a.Deliver | a.AutoClaim:
        random = self._random
        start = self._optional(self._id()) or bytes(16)
        if self._maybe():
            limits = (random.randint(1, 3), random.randint(1, 6))
            return a.AutoClaim(
                *self._names(), start, random.choice(IDLE_MS), self._maybe(), *limits
            )
        no_ack = random.random() < 0.1
        return a.Deliver(*self._names(), self._limit(), self._optional(start), no_ack)

    def _claim(self) -> a.Claim:
        random = self._random
        return a.Claim(
            *self._names(),
            self._ids(),
            min_idle_ms=random.choice(IDLE_MS),
            just_ids=self._maybe(),
            idle_ms=random.choice(IDLE_MS),
            deliveries=self._optional(random.randrange(4)),
            force=self._maybe(),
            last_id=self._optional(self._id()),
        )

    def _administration(self) -> a.WriteAction:
        random, optional = self._random, self._optional
        group, consumer = self._names()
        count, idle_ms = random.randrange(20), random.choice(IDLE_MS)
        older, newer = sorted((self._id(), self._id()))
        actions: tuple[a.WriteAction, ...] = (
            a.CreateGroup(group, optional(older), optional(count), self._maybe()),
            a.SetGroupId(group, None if self._maybe() else older, optional(count)),
            a.DestroyGroup(random.choice(sorted(set(GROUPS)))),
            a.CreateConsumer(group, consumer, idle_ms),
            a.DeleteConsumer(group, consumer, self._limit()),
            a.RestorePending(group, [(each, consumer, idle_ms, count) for each in self._ids()]),
            a.SetLastId(newer, optional(count), optional(older), self._maybe()),
            a.Remove(self._ids()),
            a.RemoveRange(a.Ranks(), self._limit()),
        )
        return random.choice(actions)

    def _on_stream(self, action: a.Action) -> Fields:
        [key] = self._random.choices(STREAMS, (9, 1))
        return {"key": key, "type": "stream", "action": action}

    def _names(self) -> tuple[bytes, bytes]:
        return self._random.choice(GROUPS), self._random.choice(CONSUMERS)

    def _id(self) -> bytes:
        return max(1, self._newest + self._random.randint(-8, 2)).to_bytes(16)

    def _ids(self) -> list[bytes]:
        return [self._id() for _ in range(self._random.randint(1, 4))]

    def _limit(self) -> int | None:
        return self._random.choice((None, 1, 2, 5))

    def _optional(self, value: _T) -> _T | None:
        return value if self._maybe() else None

    def _maybe(self) -> bool:
        return self._random.random() < 0.3
