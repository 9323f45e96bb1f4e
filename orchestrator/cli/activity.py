"""What a cluster does between two refreshes of ``status --watch``."""

import time
from typing import Any

from ..admin.access import ClusterAccess
from ..admin.cluster import ClusterInfo, endpoints
from ..admin.observe.probe import Prober
from ..admin.observe.view import ClusterView
from ..display import counted
from .top.rates import rates


class Activity:
    """Compares each view with the one before, and keeps one connection to each node."""

    def __init__(self) -> None:
        self._endpoints: dict[str, str] = {}
        self._prober: Prober | None = None
        self._view: ClusterView | None = None
        self._taken = 0.0
        self._answering: set[str] = set()
        self._has_lost = False
        """Whether a node does not answer any more: credentials may have been replaced."""

    def prober(self, cluster: ClusterAccess, state: ClusterInfo) -> Prober:
        """Return the connections to the nodes, new ones if nodes have changed or are silent."""
        found = endpoints(state)
        if self._prober is None or found != self._endpoints or self._has_lost:
            self.close()
            self._endpoints, self._prober = found, cluster.prober(state)
            self._view = None
        return self._prober

    def close(self) -> None:
        """Close the connections."""
        if self._prober is not None:
            self._prober.close()

    def measure(self, view: ClusterView) -> dict[str, Any]:
        """Return the time, the connections of clients and the operations per second.

        The last two are None for the first view: there is nothing to compare it with, and the nodes
        may not have counted the connections of this program yet, which are left out.
        """
        now = time.monotonic()
        before, seconds = self._view, now - self._taken
        self._view, self._taken = view, now
        answering = {node.name for node in view.nodes if node.status}
        self._has_lost = not answering or not self._answering <= answering
        self._answering = answering
        speed = connections = None
        if before is not None:
            speed = sum(rate.operations for rate in rates(before, view, seconds).values())
            counts = [node.status["clients"] for node in view.nodes if node.status]
            connections = sum(max(0, count - 1) for count in counts)
        return {
            "time": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
            "operations_per_second": None if speed is None else round(speed, 1),
            "connections": connections,
        }


def activity_in_short(measured: dict[str, Any]) -> str:
    """Return what :meth:`Activity.measure` has found as a line of text."""
    clock = measured["time"][11:19]
    if measured["connections"] is None:
        return f"{clock}"
    connections = counted(measured["connections"], "client connection")
    return f"{clock}   {measured['operations_per_second']:,.0f} operations/s   {connections}"
