"""Counters and histograms, for monitoring.

``status`` returns each counter below ``metrics``, and ``/metrics`` as ``raftcache_NAME_total``.
Gauges are fields of ``status.Status``, and ``node.monitoring.histograms`` measures durations.
"""

from bisect import bisect_left
from dataclasses import dataclass
from typing import Annotated, Final, get_args

import msgspec


class Counters(msgspec.Struct):
    """What a node has counted since its process began."""

    rejected_connections: Annotated[
        int, "Connections closed because there were too many, or because they did not authenticate."
    ] = 0
    rejected_keys: Annotated[
        int, "Connections closed because their credential was unknown or revoked."
    ] = 0
    lease_reads: Annotated[
        int, "Reads of clients that the leader answered under its read lease, without a round."
    ] = 0


def counter_descriptions() -> dict[str, str]:
    """Return the description of each counter by its name."""
    return {item.name: get_args(item.type)[1] for item in msgspec.structs.fields(Counters)}


BOUNDS_SECONDS: Final = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
)
"""The upper bounds of the buckets. What is longer goes into one more bucket."""


class Durations(msgspec.Struct, frozen=True):
    """The number of durations in each bucket, and their sum."""

    counts: list[int]
    sum_seconds: float = 0.0


class Histogram:
    """Counts durations in buckets. Only one thread may call :meth:`observe`."""

    __slots__ = ("counts", "sum_seconds")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_SECONDS) + 1)
        self.sum_seconds = 0.0

    def observe(self, seconds: float, times: int = 1) -> None:
        """Count a duration, which may have been measured several times."""
        self.counts[bisect_left(BOUNDS_SECONDS, seconds)] += times
        self.sum_seconds += seconds * times

    def durations(self) -> Durations:
        """Return what has been counted so far."""
        return Durations(list(self.counts), round(self.sum_seconds, 6))


@dataclass(slots=True)
class CommandCounts:
    """What was counted for a Redis command. A rejected call is not among the calls."""

    name: str
    calls: int = 0
    seconds: float = 0.0
    failed: int = 0
    rejected: int = 0
