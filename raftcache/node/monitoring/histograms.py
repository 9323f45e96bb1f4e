"""Counts and times requests, replication and syncs, for ``status`` and ``/metrics``.

Everything counts from the start of the process. Nothing here affects what the node does.
"""

import os
import resource
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from typing import Final, TypeAlias

from raftcache.common.formats.inspect_replies import SLOW_MS
from raftcache.common.system.process_state import sample
from raftcache.common.system.resources import count_open_files
from raftcache.metrics import Histogram
from raftcache.operations import BACKGROUND_OPS, OPERATIONS
from raftcache.raft.messages import AppendEntries, AppendEntriesResponse, Message
from raftcache.raft.types import ServerId
from raftcache.status import Batched, Metrics, Resources
from raftcache.store.model.results import (
    CollectionStatResult,
    GetResult,
    MixedRangeResult,
    RangeResult,
    SingleResult,
    StatResult,
)

OK = "ok"
FORWARDED = "forwarded"
"""The result of a request that another node answers. That node counts the real result."""


Reply: TypeAlias = tuple[str, str, int]
"""Operation, result, and when the request arrived, in milliseconds."""
_OF_READS = (GetResult, RangeResult, MixedRangeResult, StatResult, CollectionStatResult)
_SLOW_SECONDS: Final = SLOW_MS / 1_000
_MEASURED_OPS: Final = OPERATIONS.keys() - BACKGROUND_OPS
_USER_OPS: Final = {name for name in _MEASURED_OPS if OPERATIONS[name].scope == "keys"}
"""Only these count for the latency. Idle clients and gateways also keep their sessions alive."""


class NodeMetrics:
    """The counters and histograms of one node.

    Args:
        clock: returns seconds, on the clock of the requests' deadlines; None: measure no durations.
        sync: how long it took to make batches durable. The thread that writes the log counts it.
    """

    def __init__(
        self, clock: Callable[[], float] | None = None, sync: Histogram | None = None
    ) -> None:
        self._clock = clock
        self.requests: Counter[tuple[str, str]] = Counter()
        """Answered requests by operation and result: ``ok`` or the error code."""
        self.batched = Batched()
        self.latency = Histogram()
        """From the arrival of a request for data to its reply; without watches."""
        self.append = Histogram()
        """From an AppendEntries message to the reply, including the follower's write to disk."""
        self.sync = Histogram() if sync is None else sync
        self._appends: dict[ServerId, tuple[int, float]] = {}
        """For each follower, the ``prev_log_index`` and time of the message that is measured."""

    @property
    def clock_us(self) -> int:
        """The present time of the clock in microseconds; 0 if there is none."""
        return 0 if self._clock is None else int(self._clock() * 1_000_000)

    def on_replies(self, groups: Mapping[Reply, int]) -> bool:
        """Count the replies of a turn, given how many are equal; return whether one was slow."""
        now_s = None if self._clock is None else self._clock()
        has_slow = False
        for (op, result, arrival_ms), times in groups.items():
            self.requests[op, result] += times
            if now_s is not None and op in _MEASURED_OPS:
                seconds = max(0.0, now_s - arrival_ms / 1_000)
                if op in _USER_OPS:
                    self.latency.observe(seconds, times)
                if seconds >= _SLOW_SECONDS:
                    has_slow = True
        return has_slow

    def on_batch(self, results: Sequence[SingleResult], *, is_mutation: bool) -> None:
        """Count the operations of a batch or of a transaction."""
        reads = len(results)
        if is_mutation:
            kinds = list(map(type, results))
            reads = sum(map(kinds.count, _OF_READS))
        self.batched.reads += reads
        self.batched.writes += len(results) - reads

    def on_sent(self, messages: Iterable[Message]) -> None:
        """Start to measure the time of one message to each follower."""
        if self._clock is None:
            return
        for message in messages:
            if type(message) is not AppendEntries or message.may_defer:
                continue
            if message.target not in self._appends:
                self._appends[message.target] = (message.prev_log_index, self._clock())

    def on_response(self, message: AppendEntriesResponse) -> None:
        """Stop measuring, if this is the response to the message that is measured."""
        sent = self._appends.get(message.source)
        if sent is not None and self._clock is not None and message.prev_log_index >= sent[0]:
            del self._appends[message.source]
            if message.prev_log_index == sent[0]:
                self.append.observe(self._clock() - sent[1])

    def measured(self) -> Metrics:
        """Return everything as it is shown in ``status``."""
        return Metrics(
            requests=[(*kind, count) for kind, count in sorted(self.requests.items())],
            batched=copy(self.batched),
            latency=self.latency.durations(),
            append=self.append.durations(),
            sync=self.sync.durations(),
            process=Resources() if self._clock is None else _resources(),
        )


def _resources() -> Resources:
    """Return the resources that this process uses."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    found = Resources(cpu_seconds=round(used.ru_utime + used.ru_stime, 2))
    with suppress(OSError):  # no file descriptor is left
        found.open_files = count_open_files()
        if seen := sample(os.getpid()):
            found.memory_bytes = seen.resident_bytes
    found.open_files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return found
