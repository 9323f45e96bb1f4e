"""When queues were last served.

A list or a sorted set is *served* when a command removes elements from it, a work queue when a job
is claimed, and a consumer group when entries are delivered, claimed or acknowledged. Each node
records the time while it applies the command, so no extra log entry is needed. The times are only
for monitoring, and are excluded from snapshots and digests.
"""

from collections import OrderedDict, defaultdict
from typing import Final

from raftcache.checksum import crc32
from raftcache.operations import REDIS_PREFIXES

from .protected_keys import DATABASE_PART

KEYS_MAX: Final = 2_000
"""How many keys are remembered for each Redis database, and for all other keys together."""
_DATABASES: Final = frozenset(prefix[DATABASE_PART] for prefix in REDIS_PREFIXES)


class ServedTimes:
    """The most recently served keys since the cluster time ``start_ms``."""

    def __init__(self, start_ms: int = 0) -> None:
        self._start_ms = start_ms
        self._times: defaultdict[bytes, OrderedDict[int, int]] = defaultdict(OrderedDict)
        """For each database, maps the checksum of a key to its last-served time, oldest first."""
        self._forgotten_ms: dict[bytes, int] = {}

    def record(self, key: bytes, time_ms: int) -> None:
        """Record that a key was served."""
        database = _database_of(key)
        times = self._times[database]
        checksum = crc32(key)
        times[checksum] = time_ms
        times.move_to_end(checksum)
        if len(times) > KEYS_MAX:
            _, self._forgotten_ms[database] = times.popitem(last=False)

    def time_of(self, key: bytes) -> int | None:
        """Return when a key was last served; None: not since :meth:`known_since`."""
        return self._times[_database_of(key)].get(crc32(key))

    def known_since(self, key: bytes) -> int:
        """Return the time since which the record of removals is complete for a key's database."""
        return self._forgotten_ms.get(_database_of(key), self._start_ms)


def group_key(stream: bytes, group: bytes) -> bytes:
    """Return the key under which the time of a consumer group is recorded."""
    return b"%b\0%b" % (stream, group)


def group_start_key(stream: bytes, group: bytes) -> bytes:
    """Return the key for the time at which a consumer group was created or moved to another ID."""
    return b"%b\1%b" % (stream, group)


def _database_of(key: bytes) -> bytes:
    database = key[DATABASE_PART]
    return database if database in _DATABASES else b""
