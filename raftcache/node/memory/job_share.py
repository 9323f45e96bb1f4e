"""Measures the job databases against their share of the cache, ``cache.max_job_percent``."""

from typing import Final

from raftcache.node.context import NodeContext
from raftcache.operations import JobWrite
from raftcache.store.model.commands import RESERVING, Part

from .assumptions import later_growth
from .exemptions import storing_parts
from .explanation import explain_job_share
from .job_reserve import RESERVE_PERCENT, JobReserve

KEPT_FREE_PERCENT: Final = 10
"""Workers may exceed their reserve as long as this percentage of the cache stays free."""


class JobShare:
    """Tracks the memory usage and the memory limit of a node's job databases."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self.reserve = JobReserve(node, b"share")

    @property
    def is_limited(self) -> bool:
        """Whether job databases exist and are limited to less than the whole cache."""
        return self._node.limits.max_job_percent < 100 and bool(self._prefixes)

    @property
    def free_bytes(self) -> int:
        """The bytes left below the job databases' limit; negative while workers use the reserve."""
        return self._node.limits.job_bytes_max - self._used_bytes

    @property
    def _used_bytes(self) -> int:
        keyspace = self._node.store.keyspace
        if keyspace.transactions:
            return keyspace.table.job_bytes + keyspace.transactions.reserved_bytes(self._prefixes)
        return keyspace.table.job_bytes

    @property
    def why_full(self) -> str:
        """The error message for writes that are refused because the job databases are full."""
        return explain_job_share(self._node.store.keyspace, self._node.limits)

    def update_reserve(self) -> None:
        """Give the reserve the current limit and usage."""
        limit = self._node.limits.job_bytes_max
        self.reserve.update(limit=limit, size=limit * RESERVE_PERCENT // 100, used=self._used_bytes)

    def room(self, command: Part, kind: JobWrite | None) -> int:
        """Return how many bytes a write of this kind may add to the job databases.

        Log entries that are not applied yet are not taken into account. A large transaction that
        would exceed the limit in a later step has no room, so that nothing is evicted for it.
        """
        limits = self._node.limits
        self.update_reserve()
        room = self.reserve.room(kind, limits.request_bytes)
        if kind != "worker":
            return room - later_growth(command, self._node.store, self._prefixes)
        usable = limits.cache_bytes * (100 - KEPT_FREE_PERCENT) // 100
        return max(room, usable - self._node.store.data_bytes)

    def growth(self, command: Part, more_growth: int = 0) -> int:
        """Return an upper bound for the bytes that a write adds to the job databases.

        The memory for expiry deadlines is not included. ``more_growth`` is the extra memory that
        the write's copies and appends need because earlier writes change their keys.
        """
        store, prefixes = self._node.store, self._prefixes
        total = 0
        writes_jobs = False
        for op in storing_parts(command):
            if isinstance(op, RESERVING):
                return store.keyspace.transactions.unreserved_bytes(op.number, op.step, prefixes)
            source = getattr(op, "key", b"")
            if getattr(op, "target", source).startswith(prefixes):
                writes_jobs = True
                total += max(0, op.growth(store))
                if not source.startswith(prefixes):  # It comes from another database.
                    total += store.size_of(source)
        return total + more_growth if writes_jobs else 0

    def total_of(self, sizes: dict[bytes, int]) -> int:
        """Return the sum of the sizes that belong to keys of job databases."""
        return sum([size for key, size in sizes.items() if key.startswith(self._prefixes)])

    @property
    def _prefixes(self) -> tuple[bytes, ...]:
        return self._node.store.keyspace.table.protected.job_prefixes
