"""Tells whether the processes of the nodes run, as the kernel of this host sees them."""

import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from raftcache.common.formats.fault_file import injected_ending
from raftcache.common.system.process_details import arguments_of, pids_in_session
from raftcache.common.system.process_state import sample
from raftcache.monitoring.narration.stream import time_of

_EXISTS = frozenset({"running", "paused"})
_NO_PROCESS = 0


class ProcessState(NamedTuple):
    """The state of a process, and its memory."""

    state: str
    """running, paused, ended, stopped (on request), killed (by a command) or unknown."""
    memory_bytes: int


ENDED = ProcessState("ended", 0)
UNKNOWN = ProcessState("unknown", 0)


def process_state(pid: int) -> ProcessState:
    """Return the state of a process of this host."""
    seen = sample(pid)
    if seen is None or seen.exiting:
        return ENDED
    return ProcessState("paused" if seen.paused else "running", seen.resident_bytes)


def supervised_nodes() -> dict[str, int] | None:
    """Return the processes of the nodes that the supervisord of this gateway runs, by name.

    None: the gateway was started otherwise.
    """
    parent = os.getppid()
    if not any(word.endswith(".supervisord") for word in arguments_of(parent)):
        return None
    commands = {pid: arguments_of(pid) for pid in pids_in_session(parent)}
    return {
        words[-1].removesuffix(".json"): pid
        for pid, words in commands.items()
        if "raftcache.node" in words
    }


class ProcessChange(NamedTuple):
    """A process has changed its state, at some time between two looks at it."""

    node: str
    process: ProcessState
    after_ms: float
    noticed_ms: float

    def time(self, events: Sequence[Mapping[str, Any]]) -> float:
        """Return when the change happened, according to the events of that time.

        A process that runs again has published events since. A process that does not run was silent
        before other nodes missed it: when a leader ends, the next leader is elected within
        milliseconds.
        """
        recent = [event for event in events if self.after_ms < time_of(event) < self.noticed_ms]
        # A log line is no sign of life: supervisord logs the end of a process after that end.
        published = [event for event in recent if event.get("kind") != "log"]
        own = [time_of(event) for event in published if event.get("node") == self.node]
        if self.process.state == "running":
            return min([*own, self.noticed_ms])
        last_ms = max(own, default=self.after_ms)
        signs = (
            {"leader_gone"} if self.process.state == "stopped" else {"leader_gone", "leader_lost"}
        )
        missed = [time_of(event) for event in recent if event.get("kind") in signs]
        return min([at_ms for at_ms in missed if at_ms >= last_ms] + [self.noticed_ms])


class ProcessWatch:
    """Watches the processes of the nodes. ``ending`` replaces :func:`injected_ending`."""

    def __init__(self, ending: Callable[[str], str] | None = None) -> None:
        self._ending_of = ending
        self.states: dict[str, ProcessState] = {}
        """The last known state of each process, by node."""
        self._pids: dict[str, int] = {}
        self._endings: dict[str, str] = {}
        """The state of a process after its end, if the cause of that is known."""
        self._heard_ms: dict[str, float] = {}
        """The time of the last event of each node."""
        self._down_ms: dict[str, float] = {}
        """When a process was first found to have ended, or to be paused."""
        self._looked_ms = 0.0

    def on_event(self, event: Mapping[str, Any]) -> None:
        """Use an event that has just arrived."""
        node = str(event.get("node"))
        self._heard_ms[node] = time_of(event)
        if event.get("kind") == "status":
            if self._pids.get(node) != event["pid"]:
                self._endings.pop(node, None)
            self._pids[node] = int(event["pid"])
        elif event.get("kind") == "stopping":
            self._endings[node] = "stopped"

    def look(self, nodes: Sequence[str], clock_ms: Callable[[], float]) -> list[ProcessChange]:
        """Read the present states, and return the changes.

        Reading takes time on a busy host. A change has happened between the start of the previous
        call and the end of this call.
        """
        began_ms = clock_ms()
        self._find_processes(nodes)
        kernel = {node: process_state(self._pids[node]) for node in nodes if node in self._pids}
        now_ms = clock_ms()
        found = dict.fromkeys(nodes, UNKNOWN)
        found.update({node: self._state_of(node, kernel[node], now_ms) for node in kernel})
        changes = [
            ProcessChange(
                node,
                process,
                self._down_ms[node] if process.state == "running" else self._looked_ms,
                now_ms,
            )
            for node, process in found.items()
            if self.states.get(node, UNKNOWN).state not in {process.state, UNKNOWN.state}
        ]
        self.states = found
        self._looked_ms = began_ms
        return changes

    def _find_processes(self, nodes: Sequence[str]) -> None:
        """Look for processes that have not told their number: they start, or are paused."""
        lost = [name for name in nodes if self.states.get(name, UNKNOWN).state not in _EXISTS]
        if not lost or (running := supervised_nodes()) is None:
            return
        for node in lost:
            if node in running and running[node] != self._pids.get(node):
                self._endings.pop(node, None)
            self._pids[node] = running.get(node, _NO_PROCESS)

    def _state_of(self, node: str, found: ProcessState, now_ms: float) -> ProcessState:
        """Combine the state that the kernel reports with the events of the node."""
        if found.state == "running":
            if self.states.get(node, UNKNOWN).state == "running":
                self._down_ms.pop(node, None)
            return found
        down_ms = self._down_ms.setdefault(node, now_ms)
        if found.state == "ended":
            if self._heard_ms.get(node, 0.0) > down_ms:
                return ProcessState("running", 0)  # A new one, whose number is not known yet.
            if ending := self._endings.get(node) or (self._ending_of or injected_ending)(node):
                self._endings[node] = ending
                return ProcessState(ending, 0)
        return found
