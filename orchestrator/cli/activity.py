"""What a cluster does between two refreshes of ``status --watch``."""

import time
from typing import Any

from raftcache.health.load import LoadMeter

from ..admin.access import ClusterAccess
from ..admin.cluster import ClusterInfo, endpoints
from ..admin.observe.probe import Prober
from ..admin.observe.view import ClusterView
from ..display import counted


class Activity:
    """Compares each view with the one before, and keeps one connection to each node."""

    def __init__(self) -> None:
        self._endpoints: dict[str, str] = {}
        self._prober: Prober | None = None
        self._meter = LoadMeter()
        self._is_first = True
        self._answering: set[str] = set()
        self._has_lost = False
        """Whether a node does not answer any more: credentials may have been replaced."""

    def prober(self, cluster: ClusterAccess, state: ClusterInfo) -> Prober:
        """Return the connections to the nodes, new ones if nodes have changed or are silent."""
        found = endpoints(state)
        if self._prober is None or found != self._endpoints or self._has_lost:
            self.close()
            self._endpoints, self._prober = found, cluster.prober(state)
            self._meter, self._is_first = LoadMeter(), True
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
        load = self._meter.measure(view.statuses, view.assess())
        is_first, self._is_first = self._is_first, False
        answering = {*view.statuses}
        self._has_lost = not answering or not self._answering <= answering
        self._answering = answering
        connections = None
        if not is_first:
            counts = [node.status["clients"] for node in view.nodes if node.status]
            connections = sum(max(0, count - 1) for count in counts)
        return {
            "time": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
            "operations_per_second": load.operations,
            "connections": connections,
        }


def activity_in_short(measured: dict[str, Any]) -> str:
    """Return what :meth:`Activity.measure` has found as a line of text."""
    clock = measured["time"][11:19]
    if measured["operations_per_second"] is None:
        return f"{clock}"
    connections = counted(measured["connections"], "client connection")
    return f"{clock}   {measured['operations_per_second']:,.0f} operations/s   {connections}"
