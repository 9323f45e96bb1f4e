"""When the lists and sorted sets of the Redis databases were last served.

A key is *served* when a command removes elements from it. Each node records the time while it
applies the command, so no extra log entry is needed. The times are only for monitoring, and are
excluded from snapshots and digests.
"""

from collections import OrderedDict, defaultdict
from typing import Final

from ...checksum import crc32
from ...operations import REDIS_PREFIXES

KEYS_MAX: Final = 2_000
"""How many keys of each database are remembered."""
_DATABASE: Final = slice(len(REDIS_PREFIXES[0]))
"""This prefix of a key is long enough to identify its database."""
_DATABASES: Final = frozenset(prefix[_DATABASE] for prefix in REDIS_PREFIXES)


class ServedTimes:
    """The most recently served keys since the cluster time ``start_ms``."""

    def __init__(self, start_ms: int = 0) -> None:
        self._start_ms = start_ms
        self._times: defaultdict[bytes, OrderedDict[int, int]] = defaultdict(OrderedDict)
        """For each database, maps the checksum of a key to its last-served time, oldest first."""
        self._forgotten_ms: dict[bytes, int] = {}

    def record(self, key: bytes, time_ms: int) -> None:
        """Record that a key was served."""
        database = key[_DATABASE]
        if database not in _DATABASES:
            return
        times = self._times[database]
        checksum = crc32(key)
        times[checksum] = time_ms
        times.move_to_end(checksum)
        if len(times) > KEYS_MAX:
            _, self._forgotten_ms[database] = times.popitem(last=False)

    def time_of(self, key: bytes) -> int | None:
        """Return when elements were last removed from a key.

        Return None if no element was removed since the time that :meth:`known_since` returns.
        """
        return self._times[key[_DATABASE]].get(crc32(key))

    def known_since(self, key: bytes) -> int:
        """Return the time since which the record of removals is complete for a key's database."""
        return self._forgotten_ms.get(key[_DATABASE], self._start_ms)
