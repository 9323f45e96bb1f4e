"""The workers that wait in a blocking pop, as the gateways report them with ``redis_workers``.

The reports are not in the log. Each gateway repeats its report to every node while workers wait.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from ...common.job_systems.queues import limit_report
from ...operations import WaitingCount

VALID_MS: Final = 5_000
"""After this time without a report, the workers of a gateway no longer count."""
GATEWAYS_MAX: Final = 64


class _Report(NamedTuple):
    time_ms: int
    waiting: list[WaitingCount]
    databases: set[int]


class WaitingWorkers:
    """The latest report of each gateway."""

    def __init__(self) -> None:
        self._reports: dict[str, _Report] = {}
        """Keyed by gateway instance, with the oldest report first."""

    def update(self, now_ms: int, instance: str, waiting: Iterable[WaitingCount]) -> None:
        """Replace the report of a gateway."""
        self._reports.pop(instance, None)
        if kept := limit_report(waiting):
            self._reports[instance] = _Report(now_ms, kept, {database for database, *_ in kept})
        if len(self._reports) > GATEWAYS_MAX:
            del self._reports[next(iter(self._reports))]

    def counts(self, now_ms: int) -> Counter[tuple[int, bytes, str]]:
        """Return the number of workers across all gateways, by (database, key name, key type)."""
        counts: Counter[tuple[int, bytes, str]] = Counter()
        for report in self._valid_reports(now_ms):
            for database, name, key_type, workers in report.waiting:
                counts[database, name, key_type] += workers
        return counts

    def databases(self, now_ms: int) -> set[int]:
        """Return the databases in which workers wait."""
        return {number for report in self._valid_reports(now_ms) for number in report.databases}

    def _valid_reports(self, now_ms: int) -> list[_Report]:
        return [report for report in self._reports.values() if now_ms < report.time_ms + VALID_MS]
