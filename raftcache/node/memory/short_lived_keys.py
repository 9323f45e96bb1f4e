"""Spares the keys that may be the locks of Redis libraries: short strings that expire soon.

No key is marked as a lock, and no node counts these keys. The leader estimates their memory from
the samples that it draws for evictions.
"""

from typing import Final

from raftcache.store.machine import StateMachine
from raftcache.store.model.records import KeySummary, unpack_summary

VALUE_BYTES_MAX: Final = 64
TTL_MS_MAX: Final = 3_600_000
"""A key is *short-lived* if it is a string of at most this length that expires within this time."""


def short_lived_among(sample: list[KeySummary], store: StateMachine) -> dict[bytes, int]:
    """Return the size of each short-lived key of a sample."""
    size_max = store.record_bytes(b"", VALUE_BYTES_MAX, timed=True)
    deadline_ms_max = max(store.time_ms, store.latest_time_ms) + TTL_MS_MAX
    find_packed = store.keyspace.table.packed.get  # Unpacking whole records takes twice as long.
    return {
        key: size
        for _, size, key in sample
        if size - len(key) <= size_max
        and type(packed := find_packed(key)) is bytes  # Otherwise it is a collection.
        and 0 < unpack_summary(packed)[1] <= deadline_ms_max
    }
