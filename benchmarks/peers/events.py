"""Observes the events of a cluster during a benchmark."""

import threading
from itertools import takewhile

from orchestrator.admin.observe.events import subscribe
from orchestrator.hosting.cluster import Cluster


class EventCounter:
    """Counts the elections and slow turns that the nodes report."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._elections = 0
        self._longest_ms = 0.0
        self._is_closed = False
        threading.Thread(target=self._run, daemon=True).start()

    def close(self) -> None:
        """Stop counting."""
        self._is_closed = True

    def take(self) -> tuple[int, float]:
        """Return the elections since the last call, and the longest CPU time of a turn."""
        taken = self._elections, self._longest_ms
        self._elections = 0
        self._longest_ms = 0.0
        return taken

    def _run(self) -> None:
        endpoints = [node.events for node in self._cluster.state.nodes]
        events = takewhile(lambda _: not self._is_closed, subscribe(endpoints, poll_ms=200))
        for event in filter(None, events):
            if event.get("kind") == "election_started":
                self._elections += 1
            elif event.get("kind") == "slow_turn":
                self._longest_ms = max(self._longest_ms, event["cpu_ms"])
