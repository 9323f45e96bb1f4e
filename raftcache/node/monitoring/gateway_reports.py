"""Keeps the latest report of each Redis gateway for ``inspect slow``, as opaque bytes."""

from typing import Any, Final

from raftcache.limits import GATEWAYS_MAX

KEPT_MS: Final = 60 * 60 * 1_000
"""A report outlasts its gateway, because it may explain a crash."""


class GatewayReports:
    """The reports and the times of their arrival, the oldest first."""

    def __init__(self) -> None:
        self._reports: dict[str, tuple[bytes, int]] = {}

    def keep(self, gateway: str, report: bytes, now_ms: int) -> None:
        """Replace the report of a gateway."""
        self._reports.pop(gateway, None)
        self._reports[gateway] = report, now_ms
        if len(self._reports) > GATEWAYS_MAX:
            del self._reports[next(iter(self._reports))]

    def recent(self, now_ms: int) -> list[dict[str, Any]]:
        """Return the reports with their ages."""
        return [
            {"gateway": gateway, "report": report, "age_ms": now_ms - arrived_ms}
            for gateway, (report, arrived_ms) in self._reports.items()
            if now_ms - arrived_ms < KEPT_MS
        ]
