"""Converts the times of nodes on several hosts to the clock of the gateway.

The monotonic clocks of hosts count from different moments. Nothing arrives before it was sent, so
every message limits the difference between two clocks. Requests and their replies limit it on both
sides: the shorter the round trip, the closer. The offsets are chosen within all limits, therefore
no message is shown as received before it was sent.

Times and offsets are in microseconds.
"""

import itertools
from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

DRIFT: Final = 100e-6
"""By how much two clocks may diverge, as a share of the time. Limits widen as they age."""
GATEWAY: Final = ""
"""The gateway's own clock, in place of the name of a node."""

Limits: TypeAlias = dict[tuple[str, str], float]
"""For two clocks, by how much the second may be ahead of the first."""


class HostClocks:
    """The offset of each node's clock from the clock of the gateway."""

    def __init__(self) -> None:
        self._limits: Limits = {}
        """The limits, as they would have been at time 0: they widen with the time."""
        self._offsets: Mapping[str, float] = {}
        self._is_current = True

    def observe(self, source: str, sent: float, target: str, received: float, now: float) -> None:
        """Record a message. The two times are on the clocks of its source and its target."""
        limit = received - sent - DRIFT * now
        link = (source, target)
        if limit >= self._limits.get(link, float("inf")):
            return
        back = self._limits.get((target, source))
        if back is not None and limit + back + 2 * DRIFT * now < 0:
            # A clock was set back, as when a host restarts: what was known of it is wrong.
            node = source if target == GATEWAY else target
            self._limits = {ends: known for ends, known in self._limits.items() if node not in ends}
        self._limits[link] = limit
        self._is_current = False

    def offsets(self, now: float) -> Mapping[str, float]:
        """Return by how much the clock of each node is ahead. On one host, all are 0."""
        if not self._is_current and not self._is_within_limits(now):
            limits = {link: limit + DRIFT * now for link, limit in self._limits.items()}
            found = choose_offsets(limits, self._offsets)
            if found is None:
                # Two nodes contradict each other: rely on the gateway's own requests.
                self._limits = {
                    link: limit for link, limit in self._limits.items() if GATEWAY in link
                }
                found = choose_offsets({link: limits[link] for link in self._limits}, {})
            self._offsets = found or {}
        self._is_current = True
        return self._offsets

    def _is_within_limits(self, now: float) -> bool:
        """Return whether the offsets can stay, so that times of one node do not jump."""
        offsets = self._offsets
        return all(
            source in offsets
            and target in offsets
            and offsets[target] - offsets[source] <= limit + DRIFT * now
            for (source, target), limit in self._limits.items()
        )


def choose_offsets(limits: Limits, former: Mapping[str, float]) -> dict[str, float] | None:
    """Return offsets within these limits, each near the former one or else in the middle.

    None: the limits contradict each other.
    """
    clocks = sorted({GATEWAY, *itertools.chain.from_iterable(limits)})
    if all(limit >= 0 for limit in limits.values()):
        return dict.fromkeys(clocks, 0.0)
    widest = {
        (source, other): 0.0 if source == other else limits.get((source, other), float("inf"))
        for source in clocks
        for other in clocks
    }
    for middle in clocks:
        _tighten(widest, clocks, middle)
    if any(widest[clock, clock] < 0 for clock in clocks):
        return None
    offsets = {GATEWAY: 0.0}
    for clock in clocks:
        if clock == GATEWAY:
            continue
        low, high = -widest[clock, GATEWAY], widest[GATEWAY, clock]
        bounds = [bound for bound in (low, high) if abs(bound) != float("inf")]
        if not bounds:
            continue  # Nothing is known of it.
        offset = sum(bounds) / len(bounds)
        if len(bounds) == 2 and clock in former:
            margin = (high - low) / 4
            offset = min(max(former[clock], low + margin), high - margin)
        offsets[clock] = offset
        widest[GATEWAY, clock], widest[clock, GATEWAY] = offset, -offset
        for middle in (GATEWAY, clock):
            _tighten(widest, clocks, middle)
    return offsets


def _tighten(widest: Limits, clocks: Iterable[str], middle: str) -> None:
    """Apply what two clocks may differ from a third one (one step of Floyd and Warshall)."""
    for clock in clocks:
        first = widest[clock, middle]
        if first == float("inf"):
            continue
        for other in clocks:
            widest[clock, other] = min(widest[clock, other], first + widest[middle, other])
