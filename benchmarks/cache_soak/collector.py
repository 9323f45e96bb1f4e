"""A client that changes collections of all types, and compares them with what it has written."""

from collections import deque
from dataclasses import dataclass
from itertools import islice
from random import Random
from typing import Any

from orchestrator.verification.chaos.load.redis_connection import RedisConnection, Words
from raftcache.errors import IndefiniteError
from raftcache.settings import MIB

from .clients import PAUSE_SECONDS, TTL_MS, log_uniform
from .collection_types import TYPES, Change, CollectionType
from .findings import Findings
from .redis_worker import RedisWorker

SMALL_CAPACITY = 100
CACHE_BYTES_PER_SMALL = 4 * MIB
CACHE_BYTES_PER_LARGE_ELEMENT = 10_000
"""The five large collections of a client take about a tenth of the cache."""
BATCH_MAX = 1_000
LARGE_SHARE = 0.3
READ_SHARE = 0.1


@dataclass
class Expected:
    """The numbers of the elements that a collection has, oldest first."""

    key: str
    type: CollectionType
    numbers: deque[int]
    may_vanish: bool

    def check_length(self, length: int) -> str | None:
        """Record a length that was read. Return an error message if it is unexpected."""
        if self.may_vanish and not length:
            self.numbers.clear()
        expected = len(self.numbers)
        return None if length == expected else f"{self.key} has {length} elements, not {expected}"

    def check_content(self, reply: list[Any]) -> str | None:
        """Record the content that was read. Return an error message if it is unexpected."""
        if not reply:
            return self.check_length(0)
        is_right = reply == self.type.content(self.numbers)
        return None if is_right else f"{self.key} has other elements than were written"


class Collector(RedisWorker):
    """A client with one large and many small collections of each type, with or without TTLs."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, cache_bytes: int, *, expiring: bool
    ) -> None:
        super().__init__(connection, findings, is_producer=not expiring)
        self._expiring = expiring
        self._small = 1 + cache_bytes // CACHE_BYTES_PER_SMALL
        self._large_capacity = max(SMALL_CAPACITY, cache_bytes // CACHE_BYTES_PER_LARGE_ELEMENT)
        self._random = Random(expiring)  # noqa: S311 - not a secret
        self._collections: dict[tuple[str, int], Expected] = {}
        self._given_up: list[str] = []
        self._next_number = 1

    def step(self) -> None:
        """Change one collection, and sometimes read all of it."""
        self.stopping.wait(PAUSE_SECONDS)
        if self._given_up:
            self.connection.send(("DEL", *self._given_up))
            self._given_up.clear()
        random = self._random
        rank = 0 if random.random() < LARGE_SHARE else log_uniform(random, 1, self._small)
        place = (random.choice(list(TYPES)), rank)
        collection = self._collections.get(place) or self._create(*place)
        try:
            self._write(collection)
        except IndefiniteError:  # It may take effect at any time, so the content is unknown.
            self._given_up.append(self._collections.pop(place).key)
            raise
        if random.random() < READ_SHARE:
            self._read(collection)

    def read_all(self) -> None:
        """Check every collection. Call it when the thread has ended."""
        for collection in self._collections.values():
            self._read(collection)

    def _create(self, kind: str, rank: int) -> Expected:
        key = f"{'expiring' if self._expiring else 'permanent'}/{kind}/{self._next_number}"
        numbers: deque[int] = deque(maxlen=SMALL_CAPACITY if rank else self._large_capacity)
        self._collections[kind, rank] = Expected(key, TYPES[kind], numbers, self._expiring)
        return self._collections[kind, rank]

    def _write(self, collection: Expected) -> None:
        change = self._draw_change(collection)
        length = (collection.type.length, collection.key)
        commands = [length, *collection.type.write(change), length, *self._expiry(change)]
        replies = self.connection.send(("MULTI",), *commands, ("EXEC",))
        if collection.numbers and not replies[0]:
            self.findings.count("collections evicted or expired")
        self.report(collection.check_length(replies[0]))
        collection.numbers.extend(change.added)
        if (after := replies[-1 - self._expiring]) != len(collection.numbers):
            self.report(f"{change.key} has {after} elements, not {len(collection.numbers)}")
        self.findings.count("collection elements written", len(change.added))
        self.findings.maximum("collection elements in the largest", after)

    def _draw_change(self, collection: Expected) -> Change:
        numbers = collection.numbers
        capacity = numbers.maxlen or 0
        first = self._next_number
        self._next_number += self._random.randint(1, min(BATCH_MAX, capacity // 4))
        added = range(first, self._next_number)
        removed = list(islice(numbers, max(0, len(numbers) + len(added) - capacity)))
        return Change(collection.key, added, removed, capacity)

    def _expiry(self, change: Change) -> list[Words]:
        """Return the command that sets a TTL, if this client uses TTLs.

        A large collection gets the longest TTL until it is full, so that it has time to grow.
        """
        if not self._expiring:
            return []
        is_growing = change.capacity > SMALL_CAPACITY and not change.removed
        ttl_ms = TTL_MS[1] if is_growing else log_uniform(self._random, *TTL_MS)
        return [("PEXPIRE", change.key, ttl_ms)]

    def _read(self, collection: Expected) -> None:
        reply = self.connection.send(collection.type.read(collection.key))
        if collection.numbers and not reply:
            self.findings.count("collections evicted or expired")
        self.report(collection.check_content(reply))
        self.findings.count("collections read and compared")
