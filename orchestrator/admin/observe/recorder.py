"""Completes the events of the nodes to a recording that the live page can open.

The events of Raft alone tell neither who led at the beginning, nor that a follower has ended. So
the recorder also receives the states of the nodes and watches their processes, and adds the same
judgements as a gateway. The states themselves are left out, because there are so many.
"""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from raftcache.gateway.live.processes import UNKNOWN, ProcessWatch
from raftcache.monitoring.health.tracker import HealthTracker
from raftcache.monitoring.narration.sentences import Event
from raftcache.monitoring.narration.stream import Narrator

from ...errors import OrchestratorError
from ..cluster import ClusterInfo

LOOK_MS = 50
"""How often to look at the processes. Their changes must be known before the events are sorted."""
MEMBERS_MS = 1_000


class Recorder:
    """Adds the events ``members``, ``health``, ``load``, ``history`` and ``election``.

    ``load`` returns the present members. ``processes`` is None if they run on other hosts.
    """

    def __init__(
        self, state: ClusterInfo, load: Callable[[], ClusterInfo], processes: ProcessWatch | None
    ) -> None:
        self.state = state
        self._load = load
        self._processes = processes
        self._narrator = Narrator()
        self._tracker = HealthTracker(is_local=processes is not None)
        self._has_heard = self._have_members_changed = False
        self._looked_ms = self._members_ms = 0.0

    def look(self, event: Event | None, held: Iterable[Event]) -> Event | None:
        """Use an event that has just arrived, if any; return the event ``members`` if it is due.

        The ``held`` events tell when a process has changed.
        """
        if event is not None:
            self._has_heard = True
            self._have_members_changed |= event["kind"] == "member_change"
            if self._processes:
                self._processes.on_event(event)
        # Nodes are not silent just because the connections are not made yet.
        if not self._has_heard or _now_ms() < self._looked_ms + LOOK_MS:
            return None
        return self._members(list(held))

    def _members(self, held: list[Event]) -> Event | None:
        self._looked_ms = now_ms = _now_ms()
        is_due = now_ms >= self._members_ms + MEMBERS_MS
        # Asking other hosts may take long.
        if is_due and (self._processes or self._have_members_changed):
            self._have_members_changed = False
            with suppress(OrchestratorError):
                self.state = self._load()
        names = [node.name for node in self.state.nodes]
        changes = self._processes.look(names, _now_ms) if self._processes else []
        if not (changes or is_due):
            return None
        self._members_ms = now_ms
        at_ms = max((change.time(held) for change in changes), default=now_ms)
        states = self._processes.states if self._processes else {}
        nodes = [{"id": name, "process": states.get(name, UNKNOWN).state} for name in names]
        wall_ms = round(time.time() * 1_000 - (_now_ms() - at_ms))
        shown = {"cluster": self.state.cluster, "nodes": nodes, "wall_ms": wall_ms}
        return {"t_ms": at_ms, "kind": "members", **shown}

    def complete(self, event: Event) -> list[dict[str, Any]]:
        """Return what is recorded for the next event in the order of time."""
        told = (*self._narrator.add(event), *self._tracker.add(event))
        common = {"node": None, "term": None}  # Programs expect these fields in each line.
        return [common | one for one in told if one["kind"] not in {"state", "status"}]


def _now_ms() -> float:
    return time.monotonic() * 1_000
