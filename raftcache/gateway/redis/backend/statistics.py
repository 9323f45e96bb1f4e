"""The numbers of the whole cluster for ``INFO`` and ``CONFIG GET``. No key is read for them."""

from typing import Final

from raftcache.client.raw import Kind, Operation, request
from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.errors import RequestError
from raftcache.gateway.redis.commands.databases import PREFIXES
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.status import Counts, Status

from .nodes import Nodes, SharedRefresh

_COUNTS: Final[list[Operation]] = [
    {"op": "range", "prefix": prefix, "count_only": True} for prefix in PREFIXES
]


class Statistics:
    """What the nodes have reported at the last :meth:`update`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._refresh = SharedRefresh(self._ask)
        self._error: RequestError | None = None
        self._keys: list[int] = []
        self._newest = Status()
        """The most recent status."""
        self._counts: dict[str, Counts] = {}
        """By node. The numbers of an unreachable node are kept, so that the sums do not fall."""
        self._never_evicted: set[int] = set()
        """The databases that no node would evict from."""

    async def update(self) -> None:
        """Ask the cluster.

        Raises:
            ReplyError: The cluster has not answered.
        """
        await self._refresh.wait()
        if self._error is not None:
            raise reply_of(self._error, writes=False)

    async def _ask(self) -> None:
        backend = self._nodes.backend
        try:
            reply = await request(
                backend.client, "batch", {"ops": _COUNTS}, Kind.READ, backend.seconds
            )
        except RequestError as error:
            self._error = error
            return
        self._error = None
        self._keys = [result["count"] for result in reply["results"]]
        replies = await self._nodes.try_to_ask("status", {"brief": True}, of_all=True)
        # Compatibility with 1.1.0: its nodes refuse `brief`.
        if replies is not None and len(replies) < self._nodes.count:
            replies = await self._nodes.try_to_ask("status", {}, of_all=True)
        statuses = [status for status in map(Status.of, replies or []) if status.counts]
        self._counts |= {status.node: status.counts for status in statuses if status.counts}
        self._newest = max(statuses, key=lambda status: status.applied or 0, default=self._newest)
        if statuses:
            told = (status.settings.get("never_evict", ()) for status in statuses)
            self._never_evicted = set.intersection(*(set(job_databases_of(own)) for own in told))

    def memory(self, database: int) -> dict[str, object]:
        """Return the section ``Memory``."""
        fields: dict[str, object] = {}
        sizes = self._newest.sizes
        for name, size in (("used_memory", sizes.bytes), ("maxmemory", sizes.bytes_max)):
            if size is not None:
                fields |= {name: size, f"{name}_human": _readable(size)}
        if policy := self._newest.eviction:
            evicts = policy != "none" and database not in self._never_evicted
            fields["maxmemory_policy"] = policy if evicts else "noeviction"
        return fields

    def uses(self) -> dict[str, object]:
        """Return fields of ``Stats``. One node counts a read, and all count a removed key."""
        counts = self._counts.values()
        return {
            "expired_keys": max((counters.expiries for counters in counts), default=0),
            "evicted_keys": max((counters.evictions for counters in counts), default=0),
            "keyspace_hits": sum(counters.hits for counters in counts),
            "keyspace_misses": sum(counters.misses for counters in counts),
        }

    def keyspace(self) -> dict[str, object]:
        """Return the section ``Keyspace``, with the databases that have keys."""
        expiring = {number: rest for number, *rest in self._newest.redis_expiring}
        fields: dict[str, object] = {}
        for number, keys in enumerate(self._keys):
            count, ttl_ms = expiring.get(number, (0, 0))
            if keys:
                fields[f"db{number}"] = f"keys={keys},expires={min(count, keys)},avg_ttl={ttl_ms}"
        return fields


def _readable(size: int) -> str:
    """Return a size as Redis shows it."""
    power = min(max(0, size.bit_length() - 1) // 10, 4)
    return f"{size / 1024**power:.2f}{'BKMGT'[power]}" if power else f"{size}B"
