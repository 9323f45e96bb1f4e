"""The parts of the Redis gateway's key layout that nodes need: job databases and channels."""

import json
from collections.abc import Iterable
from typing import Final

from raftcache.operations import PINNED_SUFFIX, REDIS_PREFIXES

CHANNELS_PREFIX: Final = b"redis/channels/"
"""Publishing a message is recorded as a change of a key with this prefix."""
NOTIFICATION_FLAGS_KEY: Final = CHANNELS_PREFIX + b"notify-keyspace-events" + PINNED_SUFFIX
"""This key lies among the channels, so that gateways see new flags in order with the
notifications."""
RECEIPTS_PREFIX: Final = b"redis/imported/"
"""The keys with this prefix record the revisions at which imports wrote to job databases."""
RESERVES_PREFIX: Final = b"redis/reserves/"
"""The keys with this prefix tell the next leader where the reserves of workers start."""


def job_databases_of(never_evict: Iterable[str]) -> list[int]:
    """Return the numbers of the databases that the ``never_evict`` prefixes cover entirely."""
    prefixes = tuple(map(str.encode, never_evict))
    return [number for number, start in enumerate(REDIS_PREFIXES) if start.startswith(prefixes)]


def databases_at(prefix: bytes) -> list[int]:
    """Return the numbers of the databases that can have keys with a prefix, in key order."""
    starts = [one for one in REDIS_PREFIXES if one.startswith(prefix) or prefix.startswith(one)]
    return list(map(REDIS_PREFIXES.index, sorted(starts)))


def never_evict_line(databases: Iterable[int], never_evict: Iterable[str] = ()) -> str:
    """Return the line of ``cluster.yaml`` that adds databases to the present ``never_evict``."""
    numbers = {start.decode(): number for number, start in enumerate(REDIS_PREFIXES)}
    present = set(never_evict)
    all_databases = {*databases, *(numbers[prefix] for prefix in present & numbers.keys())}
    other_prefixes = present - numbers.keys()
    return f"never_evict: {json.dumps([*sorted(all_databases), *sorted(other_prefixes)])}"
