"""Computes operations per second and latencies from successive replies to ``status``."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import asdict

from raftcache.metrics import BOUNDS_SECONDS
from raftcache.operations import BACKGROUND_OPS, OPERATIONS
from raftcache.status import JobCounts, Metrics, Status

from .model import Health

_EXECUTED: Final = frozenset({"ok", "conflict"})
"""The results of requests that this node has executed. It has refused or forwarded the others."""
_REFUSED: Final = frozenset({"no_space", "over_quota"})
"""The results of valid requests for which the cluster has no room.

``overloaded`` only makes a write wait, because clients repeat it.
"""
_COMPOUND: Final = frozenset({"batch", "txn"})
_ON_KEYS: Final = {
    name: row.writes
    for name, row in OPERATIONS.items()
    if row.scope == "keys" and name not in BACKGROUND_OPS | _COMPOUND
}
"""Single operations on keys, and whether they write."""


class LoadStats(msgspec.Struct, frozen=True, kw_only=True):
    """The load of a node, or of all. None: unknown."""

    operations: float | None = None
    """Operations per second. Each operation of a batch or a transaction counts."""
    reads: float | None = None
    writes: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    cpu_percent: float | None = None
    memory_bytes: int | None = None
    keys: int | None = None
    lag: int | None = None


class Load(LoadStats, frozen=True, kw_only=True):
    """The load of a cluster: the sums of the operations, and the maxima of the last four fields."""

    nodes: dict[str, LoadStats] = {}
    """The nodes that answer."""
    refused: float | None = None
    """Writes per second for which there was no room. A batch or a transaction counts once."""
    write_ms: float | None = None
    """An estimate of the median latency of writes; None also if there were none."""
    cache_bytes: int | None = None
    """What counts towards ``cache_bytes_max``."""
    cache_bytes_max: int | None = None
    hit_percent: float | None = None
    """Of the reads of single keys; None also if there were none."""
    evictions: float | None = None
    """Keys per second."""
    expiries: float | None = None
    waiting_jobs: int | None = None
    """Of all work queues, like the next field."""
    failed_jobs: int | None = None
    list_elements: int | None = None
    """In the job databases, like the next field."""
    sorted_set_elements: int | None = None


class _Rates(NamedTuple):
    """What a node has done between two replies."""

    operations: float
    reads: float
    writes: float
    refused: float
    write_ms: float | None
    cpu_percent: float
    durations: Sequence[int]
    """Requests by duration, in the buckets of :mod:`raftcache.metrics`."""
    counts: Mapping[str, float]
    """Hits, misses, evictions and expiries per second, as far as the node counts them."""


class LoadMeter:
    """Compares the status of each node with its previous status."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[Status, _Rates | None]] = {}

    def measure(self, statuses: Mapping[str, Status], health: Health) -> Load:
        """Return the load since the last call. ``statuses`` covers the nodes that answer."""
        self._last = {
            name: (status, self._rates(name, status)) for name, status in statuses.items()
        }
        known = [rates for _, rates in self._last.values() if rates is not None]
        nodes = {
            name: LoadStats(
                **_rate_fields([] if rates is None else [rates]),
                memory_bytes=status.metrics.process.memory_bytes,
                keys=status.sizes.keys,
                lag=health.node(name).lag,
            )
            for name, (status, rates) in self._last.items()
        }
        return Load(
            **_rate_fields(known),
            memory_bytes=_highest(node.memory_bytes for node in nodes.values()),
            keys=_highest(node.keys for node in nodes.values()),
            lag=_highest(node.lag for node in nodes.values()),
            nodes=nodes,
            refused=_total([rates.refused for rates in known]) if known else None,
            write_ms=max(known, key=lambda rates: rates.writes).write_ms if known else None,
            hit_percent=_hit_percent(known),
            **self._cache_fields(health.leader),
        )

    def _cache_fields(self, leader: str | None) -> dict[str, Any]:
        """Return the figures that all nodes have in common, from the node that is least behind."""
        if not self._last:
            return {}
        name = max(self._last, key=lambda node: (node == leader, self._last[node][0].applied or 0))
        status, rates = self._last[name]
        counts = {} if rates is None else rates.counts
        return {
            "cache_bytes": status.sizes.bytes,
            "cache_bytes_max": status.sizes.bytes_max,
            "evictions": counts.get("evictions"),
            "expiries": counts.get("expiries"),
            **_backlog_fields(status.jobs),
        }

    def _rates(self, name: str, new: Status) -> _Rates | None:
        old, rates = self._last.get(name, (None, None))
        if old is None or not old.metrics.latency or not new.metrics.latency or old.pid != new.pid:
            return None
        seconds = (new.uptime_ms - old.uptime_ms) / 1_000
        if seconds == 0:
            return rates
        # In a container, a new process has the number of the previous one.
        return _between(old, new, seconds) if seconds > 0 else None


def _backlog_fields(jobs: JobCounts | None) -> dict[str, int]:
    if jobs is None:
        return {}
    fields = {"waiting_jobs": jobs.waiting, "failed_jobs": jobs.failed}
    if jobs.collections is not None:
        for name, kind in (("list_elements", "list"), ("sorted_set_elements", "zset")):
            fields[name] = sum(found.elements for found in jobs.collections if found.type == kind)
    return fields


def _between(before: Status, after: Status, seconds: float) -> _Rates | None:
    old, new = before.metrics, after.metrics
    uses = {}
    if before.counts and after.counts:
        earlier = asdict(before.counts)
        uses = {name: count - earlier[name] for name, count in asdict(after.counts).items()}
    counts = [late - early for late, early in zip(_counts(new), _counts(old), strict=True)]
    if min(*counts, *uses.values()) < 0:
        return None
    reads, writes, executed, refused, *durations = counts
    cpu = (new.process.cpu_seconds or 0.0) - (old.process.cpu_seconds or 0.0)
    return _Rates(
        (reads + writes) / seconds,
        reads / seconds,
        writes / seconds,
        refused / seconds,
        _write_ms(durations, min(writes, executed)),
        100 * cpu / seconds,
        durations,
        {name: round(count / seconds, 2) for name, count in uses.items()},
    )


def _counts(metrics: Metrics) -> list[int]:
    """Return reads, writes, executed and refused write requests, and the buckets of the latency."""
    batched = metrics.batched
    reads, writes = (batched.reads, batched.writes) if batched else (0, 0)
    for name, result, count in metrics.requests or ():
        if result not in _EXECUTED:
            continue
        if _ON_KEYS.get(name):
            writes += count
        elif name in _ON_KEYS:
            reads += count
    requests = [_write_requests(metrics, results) for results in (_EXECUTED, _REFUSED)]
    return [reads, writes, *requests, *(metrics.latency.counts if metrics.latency else ())]


def _write_requests(metrics: Metrics, results: frozenset[str]) -> int:
    """Count the requests that can write, and that had one of these results."""
    return sum(
        count
        for name, result, count in metrics.requests or ()
        if result in results and (_ON_KEYS.get(name) or name in _COMPOUND)
    )


def _write_ms(durations: Sequence[int], writes: int) -> float | None:
    """Estimate the median duration of the writes among these requests.

    A node has one histogram for all requests. Only writes wait for disks, so they are taken to be
    the slowest. If some reads are slower, the estimate is too high.
    """
    total = sum(durations)
    return quantile_ms(durations, 1 - writes / total / 2) if 0 < writes <= total else None


def _rate_fields(rates: Sequence[_Rates]) -> dict[str, Any]:
    """Return the figures of these nodes together."""
    if not rates:
        return {}
    durations = [sum(counts) for counts in zip(*(rate.durations for rate in rates), strict=True)]
    return {
        "operations": _total([rate.operations for rate in rates]),
        "reads": _total([rate.reads for rate in rates]),
        "writes": _total([rate.writes for rate in rates]),
        "p50_ms": quantile_ms(durations, 0.5),
        "p99_ms": quantile_ms(durations, 0.99),
        "cpu_percent": round(max(rate.cpu_percent for rate in rates), 1),
    }


def _hit_percent(rates: Sequence[_Rates]) -> float | None:
    hits, misses = (sum(rate.counts.get(name, 0) for rate in rates) for name in ("hits", "misses"))
    return round(100 * hits / (hits + misses), 1) if hits or misses else None


def _total(values: Sequence[float]) -> float:
    return round(sum(values), 1)


def _highest(values: Iterable[int | None]) -> int | None:
    return max((value for value in values if value is not None), default=None)


def quantile_ms(durations: Sequence[int], share: float) -> float | None:
    """Return a quantile, interpolated within its bucket; None if there are no durations.

    For the last bucket, which has no upper bound, the result is the lower bound.
    """
    left = share * sum(durations)
    lows, highs = (0.0, *BOUNDS_SECONDS), (*BOUNDS_SECONDS, BOUNDS_SECONDS[-1])
    for low, high, count in zip(lows, highs, durations, strict=True):
        if count and left <= count:
            return round(1_000 * (low + (high - low) * left / count), 3)
        left -= count
    return None
