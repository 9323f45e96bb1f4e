"""Generates operations on a few Redis keys, for large transactions and concurrent writers."""

from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

from raftcache.client.requests.maps import Operation
from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.collections import actions

from .collection_requests import HELD

DATABASES: Final = (0, 1, 2)
STRINGS: Final = (b"a", b"b", b"c", b"d")
LIST: Final = b"list"
CHANNEL: Final = CHANNELS_PREFIX + b"news"
TTLS_MS: Final = (10, 40, 150, 100_000)


class TransactionRequests:
    """The operations of one client."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._holds: list[str] = []

    def read(self, databases: Sequence[int]) -> list[Operation]:
        """Return operations that read a database's keys, count them, and read its list."""
        prefix = self._prefix(databases)
        elements: Operation = {"type": "list", "action": actions.Slice(actions.Ranks())}
        return [
            {"op": "range", "prefix": prefix},
            {"op": "range", "prefix": prefix, "count_only": True},
            {"op": "collection_read", "key": prefix + LIST, **elements},
        ]

    def chunk(self, databases: Sequence[int]) -> list[Operation]:
        """Return some writes, which may include a nested group and a published message."""
        random = self._random
        writes = [self._write(databases) for _ in range(random.randint(1, 4))]
        if random.random() < 0.2:
            writes = [{"op": "group", "do": writes}]
        if random.random() < 0.2:
            writes.append({"op": "set", "key": CHANNEL, "value": self._value()})
            writes.append({"op": "delete", "key": CHANNEL})
        return writes

    def outside(self) -> Mapping[str, object]:
        """Return a write that is not part of a transaction."""
        random = self._random
        databases = random.sample(DATABASES, random.choice((1, 1, 2)))
        prefix = self._prefix(databases)
        if random.random() < 0.25:
            return self._pop_or_requeue(prefix)
        writes: tuple[Operation, ...] = (
            self._write(databases),
            {"op": "group", "do": self.chunk(databases)},
            {"op": "batch", "ops": [self._set(prefix + name) for name in STRINGS]},
            {"op": "mark", "key": prefix + random.choice(STRINGS)},
            {"op": "delete_range", "prefix": random.choice((prefix, b"redis/")), "flush": True},
        )
        return random.choices(writes, (6, 6, 4, 2, 1))[0]

    def _pop_or_requeue(self, prefix: bytes) -> Mapping[str, object]:
        if self._holds and self._random.random() < 0.3:
            return {"op": "collection", "key": self._holds.pop(), "give_back": True}
        self._holds.append(f"{HELD}{self._random.randrange(2**64)}")
        return _on_list(prefix, actions.Pop()) | {"hold": self._holds[-1]}

    def _write(self, databases: Sequence[int]) -> Operation:
        random = self._random
        prefix = self._prefix(databases)
        key = prefix + random.choice(STRINGS)
        any_key = random.choice((key, key, prefix + LIST))
        target = self._prefix(databases) + random.choice(STRINGS)
        writes: tuple[Operation, ...] = (
            self._set(key),
            _on_list(prefix, actions.Push([self._value() for _ in range(3)])),
            _on_list(prefix, actions.Pop(2)),
            {"op": "append", "key": key, "value": b"+"},
            {"op": "set_deadline", "key": any_key, "ttl_ms": random.choice((None, *TTLS_MS))},
            {"op": "copy", "key": key, "target": target, "move": random.random() < 0.5},
            {"op": "delete", "key": any_key},
            {"op": "delete_range", "prefix": prefix},
        )
        return random.choices(writes, (8, 5, 2, 3, 5, 2, 2, 1))[0]

    def _set(self, key: bytes) -> Operation:
        lifetime: Operation = {}
        if self._random.random() < 0.7:
            lifetime["ttl_ms"] = self._random.choice(TTLS_MS)
        return {"op": "set", "key": key, "value": self._value(), **lifetime}

    def _value(self) -> bytes:
        return b"%d." % self._random.randrange(1_000) * self._random.choice((1, 1, 60))

    def _prefix(self, databases: Sequence[int]) -> bytes:
        return REDIS_PREFIXES[self._random.choice(databases)]


def _on_list(prefix: bytes, action: actions.Action) -> Operation:
    return {"op": "collection", "key": prefix + LIST, "type": "list", "action": action}
