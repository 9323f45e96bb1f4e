"""The numbered databases of Redis. Each is a prefix in the keyspace of the cluster."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from raftcache.gateway.redis.resp.replies import LimitError, ReplyError
from raftcache.limits import KEY_BYTES_MAX
from raftcache.operations import REDIS_PREFIXES

from .cursors import Cursors
from .job_databases import JobDatabases

PREFIXES: Final = REDIS_PREFIXES
DATABASE_COUNT: Final = len(PREFIXES)

MISSING_KEY: Final = b"redis/\xff/missing"
"""This key is in no database, so no command creates it."""
_CLOCK_DRIFT_MS_MAX: Final = 250


def end_of(key: bytes) -> bytes:
    """Return the first key after the database of a key; empty for a key outside all databases."""
    prefix = next((prefix for prefix in PREFIXES if key.startswith(prefix)), None)
    return b"" if prefix is None else prefix[:-1] + bytes([prefix[-1] + 1])


def unix_ms() -> int:
    """Return the time of the gateway's clock."""
    return time.time_ns() // 1_000_000


@dataclass(slots=True)
class DatabaseContext:
    """What the databases of one gateway have in common."""

    value_bytes: int
    """The size of the largest value."""
    cursors: Cursors = field(default_factory=Cursors)
    job_databases: JobDatabases = field(default_factory=JobDatabases)
    count_subscribers: Callable[[bytes], int] = lambda _channel: 0
    """Returns how many subscriptions at all gateways would get a message on a channel."""
    sampled: dict[int, bytes] = field(default_factory=dict)
    """By database, the last key that ``RANDOMKEY`` has considered."""
    _offset_ms: int = 0

    def to_unix_ms(self, deadline_ms: int, ttl_ms: int) -> int:
        """Convert a deadline in cluster time. The delay of a reply does not change the result."""
        offset_ms = unix_ms() + ttl_ms - deadline_ms
        if abs(offset_ms - self._offset_ms) > _CLOCK_DRIFT_MS_MAX:
            self._offset_ms = offset_ms
        return deadline_ms + self._offset_ms


class Database:
    """One database. A name is a key without the prefix."""

    def __init__(self, number: int, context: DatabaseContext) -> None:
        if not 0 <= number < DATABASE_COUNT:
            raise ReplyError("ERR DB index is out of range")
        self.number = number
        self.prefix = PREFIXES[number]
        self.context = context

    @property
    def is_job_database(self) -> bool:
        """Whether the setting ``cache.never_evict`` of the nodes names this database."""
        return self.number in self.context.job_databases.numbers

    def key(self, name: bytes) -> bytes:
        """Return the key of the cluster for a name."""
        key = self.prefix + name
        if len(key) > KEY_BYTES_MAX:
            most = KEY_BYTES_MAX - len(self.prefix)
            raise LimitError(f"ERR the key has {len(name)} bytes, and the limit is {most}")
        return key

    def lookup(self, name: bytes) -> bytes:
        """Like :meth:`key`, for commands that create no key: a name that is too long is a miss."""
        key = self.prefix + name
        return key if len(key) <= KEY_BYTES_MAX else MISSING_KEY

    def start(self, name: bytes) -> bytes:
        """Return the prefix of the keys whose names start with ``name``, cut to a valid length."""
        return (self.prefix + name)[:KEY_BYTES_MAX]

    def checked(self, value: bytes, extra_bytes: int = 0) -> bytes:
        """Return a value, unless it exceeds ``limits.value`` by more than ``extra_bytes``."""
        if len(value) > self.context.value_bytes + extra_bytes:
            raise LimitError(
                f"ERR the value has {len(value)} bytes, and the limit is"
                f" {self.context.value_bytes} (the setting limits.value)"
            )
        return value
