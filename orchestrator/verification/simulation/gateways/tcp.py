"""What all TCP connections of a gateway share: data arrives in order, but may be late."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from ..cluster import SimulatedCluster

RETRANSMIT_US = 200_000


@dataclass(slots=True)
class Route:
    """The state of the network from one host to others."""

    cuts: int = 0
    """How many faults interrupt it."""
    lag_us: int = 0
    """An additional delay."""


class Pipe:
    """One direction of a connection."""

    def __init__(self, cluster: SimulatedCluster, route: Route | None = None) -> None:
        self._cluster = cluster
        self._route = route or Route()
        self._under_way: deque[Callable[[], object]] = deque()
        self._last_us = 0

    def send(self, arrive: Callable[[], object]) -> None:
        """Call ``arrive`` when a segment that is sent now reaches the other host."""
        cluster = self._cluster
        now_us = cluster.scheduler.now_us
        delay_us = cluster.random.randint(*cluster.profile.delay_us) + self._route.lag_us
        self._last_us = max(self._last_us, now_us + delay_us)
        self._under_way.append(arrive)
        cluster.scheduler.after(self._last_us - now_us, self._deliver)

    def _deliver(self) -> None:
        if self._route.cuts:
            self._cluster.scheduler.after(RETRANSMIT_US, self._deliver)
        else:
            self._under_way.popleft()()
