"""Shows what the nodes have counted as Prometheus metrics.

The nodes count; a scrape asks each of them for its ``status``. A node that does not answer is shown
with ``raftcache_up`` 0 and without other metrics, so that they become stale.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from heapq import nlargest
from itertools import accumulate
from operator import attrgetter
from typing import Final, TypeAlias, TypeVar

import msgspec
from prometheus_client import CollectorRegistry, Info, ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.registry import Collector

from raftcache.alarms import Alarm
from raftcache.common.formats.inspect_replies import GroupInfo
from raftcache.metrics import BOUNDS_SECONDS, CommandCounts, Durations, counter_descriptions
from raftcache.monitoring.health.observations import alarms_of, observation_of, unheard_by
from raftcache.monitoring.health.verdict import assess_replies
from raftcache.monitoring.health.writes import storage_fault
from raftcache.monitoring.inspection.queue_table import printable_name
from raftcache.operations import WRITE_OPS
from raftcache.status import CollectionLength, Status

T = TypeVar("T")

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
NAMED_COLLECTIONS: Final = 20
"""This many of the longest lists, and of the longest sorted sets, have a series with their key."""
NAMED_GROUPS: Final = 200
"""This many consumer groups have series."""
KEY_LABEL_BYTES: Final = 200
Read: TypeAlias = Callable[[Status], T | None]
"""Returns a value of a status; None if the node does not report it."""


def _with_all_alarms(nodes: Mapping[str, Status | None]) -> dict[str, Status]:
    """Return the statuses of the nodes that answer, with the alarms that compare several nodes."""
    up = {name: status for name, status in nodes.items() if status is not None}
    alarms = alarms_of([observation_of(name, status) for name, status in up.items()])
    return {name: msgspec.structs.replace(up[name], alarms=list(alarms[name])) for name in up}


def _counter(name: str, status: Status) -> int | None:
    return status.metrics.counters.get(name)


def _backup_age(status: Status) -> float | None:
    if status.backup_unix_ms is None:
        return None
    return max(0, time.time() - status.backup_unix_ms / 1_000)


def _start_progress(status: Status) -> int | None:
    if status.caught_up or not status.requests_wait_for:
        return None
    snapshot = status.snapshot_progress
    return snapshot.bytes if snapshot and snapshot.step == "loading" else status.applied


_GAUGES: Final[Sequence[tuple[str, str, Read[float]]]] = (
    (
        "raftcache_has_leader",
        "Whether the node knows a leader.",
        lambda status: status.leader is not None,
    ),
    (
        "raftcache_is_leader",
        "Whether the node is the leader.",
        lambda status: status.role == "leader",
    ),
    (
        "raftcache_disk_blocked",
        "Whether the node stores no writes, because its disk is full or stalled, or lacks files.",
        lambda status: bool(storage_fault(observation_of(status.node, status))),
    ),
    (
        "raftcache_leader_start_progress",
        "Changes while a leader loads its data or removes expired keys; absent once it serves.",
        _start_progress,
    ),
    ("raftcache_alarms", "The alarms of the node.", lambda status: len(status.alarms)),
    (
        "raftcache_over_quota",
        "Whether the cache refuses writes because it is full and too little may be evicted.",
        lambda status: Alarm.OVER_QUOTA in map(Alarm.of, status.alarms),
    ),
    (
        "raftcache_cache_almost_full",
        "Whether the cache is almost full of data that can't be evicted.",
        lambda status: Alarm.CACHE_ALMOST_FULL in map(Alarm.of, status.alarms),
    ),
    (
        "raftcache_jobs_almost_full",
        "Whether the job databases have almost used up their share of the cache.",
        lambda status: Alarm.JOBS_ALMOST_FULL in map(Alarm.of, status.alarms),
    ),
    ("raftcache_term", "Raft term.", lambda status: status.term),
    ("raftcache_log_last_index", "Index of the last log entry.", lambda status: status.last_index),
    (
        "raftcache_commit_index",
        "Index of the last entry known to be committed.",
        lambda status: status.commit,
    ),
    (
        "raftcache_applied_index",
        "Index of the last entry that is applied.",
        lambda status: status.applied,
    ),
    ("raftcache_keys", "Keys.", lambda status: status.sizes.keys),
    (
        "raftcache_evictable_bytes",
        "Memory of the keys that may be evicted.",
        lambda status: status.sizes.evictable_bytes,
    ),
    ("raftcache_data_bytes", "Memory for keys and values.", lambda status: status.sizes.bytes),
    ("raftcache_data_limit_bytes", "Limit of that memory.", lambda status: status.sizes.bytes_max),
    ("raftcache_job_bytes", "Memory of the job databases.", lambda status: status.sizes.job_bytes),
    (
        "raftcache_job_limit_bytes",
        "Limit of the memory of the job databases.",
        lambda status: status.sizes.job_bytes_max,
    ),
    ("raftcache_sessions", "Sessions of clients.", lambda status: status.sizes.sessions),
    ("raftcache_log_disk_bytes", "Size of the log on disk.", lambda status: status.sizes.wal_bytes),
    ("raftcache_backup_age_seconds", "Age of the last successful backup.", _backup_age),
    ("raftcache_connections", "Connections of clients.", lambda status: status.clients),
    ("raftcache_watches", "Watches that wait for changes.", lambda status: status.watches),
    (
        "raftcache_pending_proposals",
        "Writes that wait to be committed and applied.",
        lambda status: status.metrics.pending.writes,
    ),
    (
        "raftcache_pending_reads",
        "Reads that wait for a confirmation of the leadership.",
        lambda status: status.metrics.pending.reads,
    ),
    (
        "raftcache_process_resident_memory_bytes",
        "Memory of the process.",
        lambda status: status.metrics.process.memory_bytes,
    ),
    (
        "raftcache_process_open_fds",
        "Open file descriptors of the process.",
        lambda status: status.metrics.process.open_files,
    ),
    (
        "raftcache_process_max_fds",
        "Limit of open file descriptors.",
        lambda status: status.metrics.process.open_files_max,
    ),
)
"""Name, description, and where ``status`` has the value."""

_REDIS: Final[Mapping[str, tuple[type[CounterMetricFamily | GaugeMetricFamily], str, str]]] = {
    "open_connections": (GaugeMetricFamily, "raftcache_redis_connections", "Open connections."),
    "held_bytes": (
        GaugeMetricFamily,
        "raftcache_redis_buffer_bytes",
        "Memory for the commands and replies of all connections.",
    ),
    "connections": (CounterMetricFamily, "raftcache_redis_opened_connections", "New connections."),
    "refused_connections": (
        CounterMetricFamily,
        "raftcache_redis_refused_connections",
        "Connections refused because there were too many.",
    ),
    "dropped_connections": (
        CounterMetricFamily,
        "raftcache_redis_dropped_connections",
        "Connections closed because of a limit or of malformed input.",
    ),
    "commands": (CounterMetricFamily, "raftcache_redis_commands", "Answered commands."),
    "errors": (CounterMetricFamily, "raftcache_redis_errors", "Commands answered with an error."),
    "split_transactions": (
        CounterMetricFamily,
        "raftcache_redis_split_transactions",
        "Transactions that ran key by key, because they were too large to be atomic.",
    ),
}

_COUNTERS: Final[Sequence[tuple[str, str, Read[float]]]] = (
    (
        "raftcache_elections",
        "Elections that the node has started.",
        lambda status: status.metrics.elections,
    ),
    (
        "raftcache_hits",
        "Reads that found their key.",
        lambda status: status.counts.hits if status.counts else None,
    ),
    (
        "raftcache_misses",
        "Reads that did not find their key.",
        lambda status: status.counts.misses if status.counts else None,
    ),
    (
        "raftcache_expired_keys",
        "Keys removed after their time to live.",
        lambda status: status.counts.expiries if status.counts else None,
    ),
    (
        "raftcache_evicted_keys",
        "Keys removed to free memory.",
        lambda status: status.counts.evictions if status.counts else None,
    ),
    *(
        (f"raftcache_{name}", text, partial(_counter, name))
        for name, text in counter_descriptions().items()
    ),
    (
        "raftcache_process_cpu_seconds",
        "CPU time of the process.",
        lambda status: status.metrics.process.cpu_seconds,
    ),
)

_HISTOGRAMS: Final[Sequence[tuple[str, str, Read[Durations]]]] = (
    (
        "raftcache_request_duration_seconds",
        "From the arrival of a read or a write to its reply, without watches.",
        lambda status: status.metrics.latency,
    ),
    (
        "raftcache_append_duration_seconds",
        "From an AppendEntries message to the reply of a follower, including its write to disk.",
        lambda status: status.metrics.append,
    ),
    (
        "raftcache_fsync_duration_seconds",
        "How long it took to make log entries durable.",
        lambda status: status.metrics.sync,
    ),
)

_GROUP_GAUGES: Final[Sequence[tuple[str, str, Callable[[GroupInfo], float]]]] = (
    (
        "raftcache_group_lag",
        "Entries of a stream that were not delivered to this consumer group yet.",
        lambda group: group.lag,
    ),
    (
        "raftcache_group_pending",
        "Entries that were delivered to this consumer group, and are not acknowledged.",
        lambda group: group.pending,
    ),
    (
        "raftcache_group_consumers",
        "Consumers of this consumer group, whether they run or not.",
        lambda group: group.consumers,
    ),
    (
        "raftcache_group_unserved_seconds",
        "Time for which this consumer group has had entries, and took or acknowledged no entry.",
        lambda group: group.unserved_ms / 1_000,
    ),
)


class _Collector(Collector):
    """Converts the status of each node, None for nodes that did not answer.

    ``redis`` is what the Redis gateway of this process has counted.
    """

    def __init__(
        self,
        nodes: Mapping[str, Status | None],
        redis: Mapping[str, int],
        longest: Sequence[CollectionLength],
    ) -> None:
        self._longest = longest
        self._nodes = nodes
        self._redis = redis
        self._up = _with_all_alarms(nodes)

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics."""
        up = GaugeMetricFamily("raftcache_up", "Whether the node answers.", labels=["node"])
        for name, status in self._nodes.items():
            up.add_metric([name], status is not None)
        yield up
        for kind, rows in ((GaugeMetricFamily, _GAUGES), (CounterMetricFamily, _COUNTERS)):
            for name, text, read in rows:
                metric = kind(name, text, labels=["node"])
                for node, value in self._values(read):
                    metric.add_metric([node], value)
                yield metric
        for name, text, read_durations in _HISTOGRAMS:
            histogram = HistogramMetricFamily(name, text, labels=["node"])
            for node, durations in self._values(read_durations):
                histogram.add_metric([node], _buckets(durations.counts), durations.sum_seconds)
            yield histogram
        policy = GaugeMetricFamily(
            "raftcache_eviction_policy", "The policy in force has 1.", labels=["node", "policy"]
        )
        for node, name in self._values(lambda status: status.eviction):
            policy.add_metric([node, name], 1)
        yield policy
        yield from self._requests()
        yield from self._peers()
        yield from self._jobs()
        yield from _named_backlogs(self._longest)
        for field, count in self._redis.items():
            family, name, text = _REDIS[field]
            yield family(name, text, value=count)

    def _values(self, read: Read[T]) -> Iterator[tuple[str, T]]:
        """Yield a field of the status of each node that reports it."""
        for node, status in self._up.items():
            if (value := read(status)) is not None:
                yield node, value

    def _requests(self) -> Iterable[Metric]:
        """Yield the requests by operation and result, and the writes that failed."""
        requests = CounterMetricFamily(
            "raftcache_requests",
            "Answered requests. `forwarded`: by the leader, which counts them with their result.",
            labels=["node", "operation", "result"],
        )
        failed = CounterMetricFamily(
            "raftcache_failed_proposals",
            "Writes that were refused, or whose outcome is unknown.",
            labels=["node"],
        )
        for node, counts in self._values(lambda status: status.metrics.requests):
            failures = 0
            for operation, result, count in counts:
                requests.add_metric([node, operation, result], count)
                if operation in WRITE_OPS and result not in {"ok", "forwarded", "conflict"}:
                    failures += count
            failed.add_metric([node], failures)
        return requests, failed

    def _peers(self) -> Iterable[Metric]:
        """Return how far each follower is behind, as the leader sees it."""
        lag = GaugeMetricFamily(
            "raftcache_follower_lag_entries",
            "Log entries that a follower has not confirmed to the leader.",
            labels=["node", "follower"],
        )
        contact = GaugeMetricFamily(
            "raftcache_follower_contact_seconds",
            "Time since the leader has heard from a follower.",
            labels=["node", "follower"],
        )
        for node, peers in self._values(lambda status: status.peers):
            for peer in peers:
                lag.add_metric([node, peer.id], peer.lag)
                contact.add_metric([node, peer.id], peer.contact_ms / 1_000)
        return lag, contact

    def _jobs(self) -> Iterable[Metric]:
        """Return the jobs of work queues, and the backlog in the job databases."""
        jobs = GaugeMetricFamily(
            "raftcache_jobs", "Jobs of all work queues.", labels=["node", "state"]
        )
        labels = ["node", "database", "type"]
        elements = GaugeMetricFamily(
            "raftcache_backlog_elements",
            "Elements of all lists or sorted sets in a job database.",
            labels=labels,
        )
        longest = GaugeMetricFamily(
            "raftcache_backlog_longest",
            "Length of the longest list or sorted set in a job database.",
            labels=labels,
        )
        for node, counts in self._values(lambda status: status.jobs):
            for state in ("waiting", "delayed", "claimed", "failed"):
                jobs.add_metric([node, state], getattr(counts, state))
            for totals in counts.collections or ():
                group = [node, str(totals.database), totals.type]
                elements.add_metric(group, totals.elements)
                longest.add_metric(group, totals.longest)
        return jobs, elements, longest


def _named_backlogs(longest: Sequence[CollectionLength]) -> Iterable[Metric]:
    """Return the metrics that have the name of a list or a sorted set as a label."""
    names = ["database", "type", "key"]
    length = GaugeMetricFamily(
        "raftcache_backlog_length",
        "Length of one of the longest lists and sorted sets in the job databases.",
        labels=names,
    )
    workers = GaugeMetricFamily(
        "raftcache_backlog_waiting_workers",
        "Workers that wait in a blocking pop for this key, at all gateways.",
        labels=names,
    )
    unserved = GaugeMetricFamily(
        "raftcache_backlog_unserved_seconds",
        "Time for which this queue has had jobs, and no job was taken from it.",
        labels=names,
    )
    for labels, item in _by_labels(longest).items():
        length.add_metric(labels, item.length)
        if item.waiting_workers is not None:
            workers.add_metric(labels, item.waiting_workers)
    queues = [item for item in longest if item.needs_workers]
    queues.sort(key=lambda item: item.unserved_ms or 0, reverse=True)
    for labels, item in _by_labels(queues).items():
        if item.unserved_ms is not None:
            unserved.add_metric(labels, item.unserved_ms / 1_000)
    return length, workers, unserved


def _by_labels(items: Sequence[CollectionLength]) -> dict[tuple[str, str, str], CollectionLength]:
    """Return the first items of each type. Of keys with the same label, the first key counts."""
    found: dict[tuple[str, str, str], CollectionLength] = {}
    for kind in sorted({item.type for item in items}):
        for item in [item for item in items if item.type == kind][:NAMED_COLLECTIONS]:
            key = printable_name(item.key, KEY_LABEL_BYTES)
            found.setdefault((str(item.database), kind, key), item)
    return found


class _WritesCollector(Collector):
    """Tells whether writes are stopped, and on which voters the leader depends.

    A standalone node knows no disks but its own, so the alert rules combine the nodes. Unless it
    leads, it can't tell an outage from a fault of its own, and reports nothing here.
    """

    def __init__(self, nodes: Mapping[str, Status | None], *, is_gateway: bool) -> None:
        self._nodes = nodes
        self._is_gateway = is_gateway
        self._leaders = {name: one for name, one in nodes.items() if one and one.role == "leader"}

    def collect(self) -> Iterable[Metric]:
        """Return the assessment and the voters."""
        stopped = GaugeMetricFamily(
            "raftcache_writes_stopped", "Whether writes of new data wait or are refused."
        )
        if self._is_gateway or self._leaders:
            health = assess_replies(self._nodes)
            stopped.add_metric([], bool(health.writes) or health.leader is None)
        heard = GaugeMetricFamily(
            "raftcache_voter_heard",
            "Whether the leader hears a voter. Writes need a majority of each configuration.",
            labels=["node", "configuration", "voter"],
        )
        for node, status in self._leaders.items():
            unheard = unheard_by(status)
            for name, voters in (("incoming", status.voters), ("outgoing", status.voters_outgoing)):
                for voter in voters:
                    heard.add_metric([node, name, voter], voter not in unheard)
        return stopped, heard


class _GroupCollector(Collector):
    """Converts consumer groups. If they are too many, it keeps the longest unserved groups."""

    def __init__(self, groups: Sequence[GroupInfo]) -> None:
        self._by_labels: dict[tuple[str, ...], GroupInfo] = {}
        for group in nlargest(NAMED_GROUPS, groups, key=attrgetter("unserved_ms", "lag")):
            names = (printable_name(name, KEY_LABEL_BYTES) for name in (group.key, group.group))
            self._by_labels.setdefault((str(group.database), *names), group)

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges of the groups."""
        for name, text, read in _GROUP_GAUGES:
            gauge = GaugeMetricFamily(name, text, labels=["database", "key", "group"])
            for labels, group in self._by_labels.items():
                gauge.add_metric(labels, read(group))
            yield gauge


class _CommandCollector(Collector):
    """Converts what the Redis gateway of this process has counted by command."""

    def __init__(self, commands: Sequence[CommandCounts]) -> None:
        self._commands = commands

    def collect(self) -> Iterable[Metric]:
        """Return the calls, the errors and the durations."""
        calls = CounterMetricFamily(
            "raftcache_redis_command_calls",
            "Executed calls of a Redis command, also in transactions and scripts.",
            labels=["command"],
        )
        errors = CounterMetricFamily(
            "raftcache_redis_command_errors",
            "Calls of a Redis command that have failed, or were rejected before their execution.",
            labels=["command", "kind"],
        )
        durations = SummaryMetricFamily(
            "raftcache_redis_command_duration_seconds",
            "From the turn of a Redis command to its reply, without the wait of a blocked client.",
            labels=["command"],
        )
        for counts in self._commands:
            calls.add_metric([counts.name], counts.calls)
            errors.add_metric([counts.name, "failed"], counts.failed)
            errors.add_metric([counts.name, "rejected"], counts.rejected)
            durations.add_metric([counts.name], counts.calls, counts.seconds)
        return calls, errors, durations


def exposition(
    nodes: Mapping[str, Status | None],
    *,
    is_gateway: bool = False,
    redis: Mapping[str, int] | None = None,
    commands: Sequence[CommandCounts] = (),
    longest: Sequence[CollectionLength] = (),
    groups: Sequence[GroupInfo] = (),
) -> bytes:
    """Return the metrics of these nodes and of this process in the text format of Prometheus."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collector(nodes, redis or {}, longest))
    registry.register(_WritesCollector(nodes, is_gateway=is_gateway))
    registry.register(_GroupCollector(groups))
    if redis:
        registry.register(_CommandCollector(commands))
    ProcessCollector(registry=registry)
    if is_gateway:
        Info(
            "raftcache_gateway",
            "The target is a gateway, not a standalone node.",
            registry=registry,
        )
    return generate_latest(registry)


def _buckets(counts: Sequence[int]) -> list[tuple[str, float]]:
    """Return the cumulative counts by upper bound."""
    return list(zip([*map(str, BOUNDS_SECONDS), "+Inf"], accumulate(counts), strict=True))
