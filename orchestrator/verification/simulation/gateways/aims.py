"""Aims: the crash points of gateways. Random faults rarely hit these moments.

A gateway has no hook for them. Its clients, its supervisor and the committed log report them.
"""

from random import Random
from typing import Final

from ..nemesis.injector import FaultInjector
from .gateway import SimulatedGateway

AIMS: Final = {
    "pop.after_commit": 0,
    "pop.before_record": 0,
    "record.before_send": 0,
    "pop.near_acknowledgement": 200_000,
    "command.near_deadline": 600_000,
    "stop.in_drain": 3_000_000,
    "stop.after_drain": 5_000,
}
"""Each moment, with the longest delay of its fault in microseconds.

The moments that are near a time limit are reported a little before it, so that their faults fall on
both sides of the limit.
"""
FORCED_MAX: Final = 2
"""How often one aim is used in a run."""


class Aims:
    """Forces faults at the aims of the profile, each after it was passed a few times."""

    def __init__(self, faults: FaultInjector) -> None:
        self._faults = faults
        cluster = faults.cluster
        self._randoms = {aim: Random(f"{cluster.seed}/aim/{aim}") for aim in cluster.profile.aims}
        self._passes = {aim: self._draw_passes(aim) for aim in self._randoms}
        """How often each aim is still to be passed before its next fault."""

    def on_moment(self, aim: str, gateway: SimulatedGateway) -> None:
        """Report that a gateway has reached a moment."""
        faults = self._faults
        points = faults.cluster.record.points
        if aim not in self._passes or not faults.running or points[aim] == FORCED_MAX:
            return
        self._passes[aim] -= 1
        if self._passes[aim] < 0:
            points[aim] += 1
            self._passes[aim] = self._draw_passes(aim)
            random = Random(self._randoms[aim].random())
            kind = random.choice(faults.cluster.profile.aim_effects)
            delay_us = random.randint(0, AIMS[aim])
            faults.after(delay_us, lambda: faults.aim(kind, random, gateway, aim))

    def _draw_passes(self, aim: str) -> int:
        """Draw the number of passes. A run has few stops, so these are never passed."""
        passes_max = 0 if aim.startswith("stop.") else self._faults.cluster.profile.point_passes
        return self._randoms[aim].randint(0, passes_max)
