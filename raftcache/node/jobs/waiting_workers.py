"""The waiting and the connected workers, as the gateways report them with ``redis_workers``.

The reports are not in the log. Each gateway repeats its report to every node.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple, TypeAlias

from raftcache.job_systems.queues import REPORTED_BYTES_MAX, limit_report
from raftcache.operations import ConnectedCount, WaitingCount

VALID_MS: Final = 5_000
"""After this time without a report, the workers of a gateway no longer count."""
GATEWAYS_MAX: Final = 64

_Queue: TypeAlias = tuple[int, bytes, str, bytes]
"""A database, a key name, a key type and a consumer group."""
ConnectedCounts: TypeAlias = dict[_Queue, int | None]
"""The number of workers of each queue that has any, or None if the number is unknown."""


class _Report(NamedTuple):
    time_ms: int
    waiting: list[WaitingCount]
    connected: dict[_Queue, int] | None


class WaitingWorkers:
    """The latest report of each gateway."""

    def __init__(self) -> None:
        self._reports: dict[str, _Report] = {}
        """Keyed by gateway instance, with the oldest report first."""

    def update(
        self,
        now_ms: int,
        instance: str,
        waiting: Iterable[WaitingCount],
        connected: list[ConnectedCount] | None = None,
    ) -> None:
        """Replace the report of a gateway."""
        self._reports.pop(instance, None)
        kept = limit_report(waiting)
        by_queue = _by_queue(connected)
        for report in self._reports.values():
            if by_queue and report.connected and now_ms >= report.time_ms + VALID_MS:
                for queue in report.connected.keys() & by_queue.keys():
                    del report.connected[queue]
        self._reports[instance] = _Report(now_ms, kept, by_queue)
        if len(self._reports) > GATEWAYS_MAX:
            del self._reports[next(iter(self._reports))]

    def counts(self, now_ms: int) -> Counter[tuple[int, bytes, str]]:
        """Return the number of workers across all gateways, by (database, key name, key type)."""
        counts: Counter[tuple[int, bytes, str]] = Counter()
        for report in self._valid_reports(now_ms):
            for database, name, key_type, workers in report.waiting:
                counts[database, name, key_type] += workers
        return counts

    def connected(self, now_ms: int) -> ConnectedCounts | None:
        """Return the idle and busy workers of all gateways, or None if they were not counted.

        A busy worker of a lost gateway may have reconnected without asking for a job yet. The count
        of its queue is therefore unknown, until another gateway reports a worker for that queue.
        """
        reports = self._valid_reports(now_ms)
        counts: Counter[_Queue] = Counter()
        for report in reports:
            if report.connected is None:
                return None
            counts.update(report.connected)
        reported = [queue for report in self._reports.values() for queue in report.connected or ()]
        return {queue: counts.get(queue) for queue in reported} if reports else None

    def _valid_reports(self, now_ms: int) -> list[_Report]:
        return [report for report in self._reports.values() if now_ms < report.time_ms + VALID_MS]


def _by_queue(connected: list[ConnectedCount] | None) -> dict[_Queue, int] | None:
    """Return the counts of a report, or None if they are missing or too large to keep."""
    if connected is None:
        return None
    size = sum(len(name) + len(group) for _, name, _, group, _ in connected)
    return {count[:4]: count[4] for count in connected} if size <= REPORTED_BYTES_MAX else None
