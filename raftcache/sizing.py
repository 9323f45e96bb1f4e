"""The most disk space and memory that a node or a gateway uses, in terms of its settings.

Nodes enforce these bounds, ``render`` requests them, and docs/reference/limits.md explains them.
"""

from typing import Final

import msgspec

from .settings import KIB, MIB, Eviction

RECORD_BYTES: Final = 192
DEADLINE_BYTES: Final = 16
"""What a key takes besides its name and value, and what a deadline adds; part of version 5."""
VALUES_IN_HISTORY: Final = 3
"""The history has room for this many of the largest values, whatever its setting."""
BYTES_PER_REPLAY_SECOND: Final = 10_000_000
"""A start may replay for one more second for this much snapshot."""
PROCESS_BYTES: Final = 128 * MIB
"""The interpreter, the libraries, the reserve for locks, and tables and queues of a fixed size."""
QUEUED_REQUESTS: Final = 32
"""Queues and buffers hold about this many copies of the largest request at most. The number
includes the reserve of workers."""
TRANSACTIONS_BYTES: Final = (256 + 256) * MIB
"""The old records that all large transactions keep, and what one at its limits stages."""
PEER_BYTES: Final = 16 * MIB
"""Entries on their way to a peer, and requests that it has forwarded."""
CLIENT_BYTES: Final = 64 * KIB
"""A connection and its session, without large requests and replies in transit."""
GATEWAY_CLIENT_BYTES: Final = 192 * KIB
"""A TLS connection of a gateway whose buffers have grown, without its commands and replies."""
GATEWAY_DATA_BYTES: Final = (3 * 256 + 512 + 3 * 256 + 4 * 16) * MIB
"""Three copies of commands and replies, replies with removed data, three copies of chunked
commands, and scripts and cursors."""
GATEWAY_TRANSACTION_BYTES: Final = 512 * MIB
"""The plans and results of a transaction with the most commands."""
GATEWAY_LUA_BYTES: Final = (40 * 40 + 2 * 384) * MIB
"""The Lua processes of all roles, of which two run a script that carries or returns 64 MiB."""
USUAL_PROCESS_BYTES: Final = 64 * MIB
USUAL_GATEWAY_BYTES: Final = 64 * MIB
"""The measured peaks of a node without its data, and of a gateway, with a few busy clients."""
USUAL_FRAGMENTS_BYTES: Final = 256 * MIB
"""The allowance for memory that stays allocated when large values replace small values."""


def gateway_memory_bytes(connections: int) -> int:
    """Return the memory of a gateway with this many connections."""
    fixed = PROCESS_BYTES + GATEWAY_DATA_BYTES + GATEWAY_TRANSACTION_BYTES + GATEWAY_LUA_BYTES
    return fixed + connections * GATEWAY_CLIENT_BYTES


def usage_table_bytes(eviction: Eviction, cache_bytes: int) -> int:
    """Return the size of the table in which a leader counts the uses of keys; 0: it has none."""
    return min(max(cache_bytes // 8, MIB), 512 * MIB) if eviction.endswith("lfu") else 0


def floor_bytes(cache_bytes: int) -> int:
    """Return the size below which eviction spares keys that may be locks (``node.memory``)."""
    return cache_bytes // 10


class Sizing(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that determine the size of a node."""

    cache_bytes: int
    history_bytes: int
    value_bytes: int
    request_bytes: int
    segment_bytes: int
    snapshot_wal_bytes: int
    snapshots_kept: int
    eviction: Eviction = "none"

    @property
    def snapshot_bytes(self) -> int:
        """The size of a snapshot of a full cache."""
        return self.cache_bytes + self._history_bytes

    @property
    def log_bytes(self) -> int:
        """The most log after the newest snapshot: twice the interval between two snapshots."""
        return max(2 * self.snapshot_wal_bytes, self.cache_bytes)

    def held_bytes(self, data_bytes: int) -> int:
        """Return the most memory beside a cache that has this much data.

        It is for the entries that followers lack, and for the former values that a snapshot still
        has to write. Both may also use a part of the memory that the cache leaves free.
        """
        free_bytes = max(0, self.cache_bytes - data_bytes)
        log_bytes = max(self.log_bytes, data_bytes)
        least_bytes = max(log_bytes // 5, self.snapshot_wal_bytes, 2 * self.request_bytes)
        return min(least_bytes + free_bytes, log_bytes // 2)

    def release_bytes(self, *, has_disk: bool) -> int:
        """Return the size of the process above which it returns freed memory to the system."""
        data = self.cache_bytes + max(self.cache_bytes // 3, 4 * self._history_bytes)
        usage = usage_table_bytes(self.eviction, self.cache_bytes)
        return USUAL_PROCESS_BYTES + data + usage + (0 if has_disk else self.disk_bytes)

    @property
    def disk_bytes(self) -> int:
        """The most disk space."""
        snapshots = (self.snapshots_kept + 1) * self.cache_bytes
        return max(snapshots + self.log_bytes + 2 * self.segment_bytes, self.least_disk_bytes)

    @property
    def least_disk_bytes(self) -> int:
        """The least disk space with which a snapshot of a full cache can be taken."""
        return self.snapshot_bytes * 9 // 4 + 3 * self.segment_bytes + 2 * self.request_bytes

    def memory_bytes(self, *, nodes: int, clients: int, has_disk: bool = True) -> int:
        """Return the most memory with this many nodes and client connections.

        The term for the log covers entries that are not applied yet, and otherwise the entries that
        are kept for followers together with the former values that a snapshot still has to write.
        """
        data = (self.cache_bytes + self.log_bytes) * 5 // 4  # with what the allocator wastes
        queues = QUEUED_REQUESTS * self.request_bytes + (nodes - 1) * PEER_BYTES
        files = 2 * self.segment_bytes if has_disk else self.disk_bytes
        history = 4 * self._history_bytes
        usage = usage_table_bytes(self.eviction, self.cache_bytes)
        fixed = PROCESS_BYTES + TRANSACTIONS_BYTES
        return fixed + data + usage + history + queues + files + clients * CLIENT_BYTES

    def usual_memory_bytes(self, *, has_disk: bool = True) -> int:
        """Return the peak while writes replace a full cache, and a node fails and returns.

        This is no bound. It follows the measurements in docs/internals/operations.md.
        """
        data = self.cache_bytes * 11 // 8 + self._history_bytes + self.snapshot_wal_bytes
        data += min(self.cache_bytes // 2, USUAL_FRAGMENTS_BYTES)
        usage = usage_table_bytes(self.eviction, self.cache_bytes)
        return USUAL_PROCESS_BYTES + data + usage + (0 if has_disk else self.disk_bytes)

    @property
    def _history_bytes(self) -> int:
        return max(self.history_bytes, VALUES_IN_HISTORY * self.value_bytes)
