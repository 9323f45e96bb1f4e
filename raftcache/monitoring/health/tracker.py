"""Judges a cluster from its live or recorded events."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.monitoring.narration.stream import order_of, time_of
from raftcache.status import Status

from .history import History
from .load import LoadMeter
from .model import Health
from .observations import SILENT, UNREACHABLE, Observation, latest_leader, observation_of
from .verdict import assess

Event: TypeAlias = Mapping[str, Any]

SILENT_MS: Final = 1_500
"""A node publishes its state ten times per second. After this time, it counts as silent."""
REPLY_MS: Final = 4_000
"""How long a reply to ``status`` is used, for a node that publishes nothing."""
DECISIVE: Final = {
    "state": (
        "term",
        "role",
        "leader",
        "caught_up",
        "joins",
        "voters",
        "voters_outgoing",
        "faults",
        "disk_fault",
    ),
    "status": (
        "pid",
        "term",
        "role",
        "caught_up",
        "requests_wait_for",
        "alarms",
        "trusted_keys",
        "hears",
    ),
}
"""The fields of regular events whose change can change the judgement."""
PROCESS_STATES: Final = {
    "ended": "down",
    "killed": "killed",
    "stopped": "stopped",
    "paused": "paused",
}
_AFTER_ACTION: Final = {
    "kill": "killed",
    "stop": "stopped",
    "restart": "stopped",
    "pause": "paused",
}
"""The state of a node after a fault of a chaos run."""


class _Node:
    """What the events have said about one node."""

    def __init__(self) -> None:
        self.fields: dict[str, Any] = {}
        """As in a reply to ``status``; empty if its present process has said nothing."""
        self.process = ""
        """Why the node does not answer, if that is known."""
        self.fault: int | None = None
        """The number of the injected fault that has ended or paused its process."""
        self.silent_ms = float("-inf")
        """From when on the node counts as silent."""
        self._pid: int | None = None

    @property
    def status(self) -> Status:
        """What the events have said, as a status."""
        return Status.of(self.fields)

    def set_process(self, state: str, at_ms: float, fault: int | None = None) -> None:
        """Record a state of the process: a word of `status`, or ``running``."""
        if state != "running":
            self.process = state
            self.fault = fault
            if state != "paused":
                self.fields = {}
        elif self.process:
            self.process = "" if self.process == "paused" and self.fields else "starting"
            self.fault = None
            self.silent_ms = at_ms + SILENT_MS

    def add(self, event: Event) -> bool:
        """Process an event of this node; return whether that may change the judgement."""
        kind = event["kind"]
        pid = event.get("pid", self._pid)
        is_restarted = kind in {"ready", "joining"} or self._pid not in {pid, None}
        is_new = bool(self.process) or not self.fields
        before = self.fields or {"role": "follower", "caught_up": True}
        fields = {**before, **_fields_of(event, before)}
        if self.fault is not None and not is_restarted:
            # The time of a fault is taken before its process gets the signal.
            self.fields = fields if self.process == "paused" else {}
            return False
        self.fields = fields
        self.process = ""
        self.fault = None
        self._pid = pid
        if kind not in DECISIVE:
            return is_new or self.fields != before
        return is_new or any(self.fields.get(name) != before.get(name) for name in DECISIVE[kind])


def _fields_of(event: Event, before: Event) -> Event:
    """Return what an event says about its node, as fields of a reply to ``status``."""
    term = {"term": event["term"]} if "term" in event else {}
    leader = event.get("leader")
    known = {"leader": {"id": leader} if isinstance(leader, str) else leader}
    match event["kind"]:
        case "status":
            return event
        case "state":
            role = {"role": "removed"} if before["role"] == "removed" else {}
            return {**event, **known, **role}
        case "role":
            own = {"leader": {"id": event["node"]}} if event["role"] == "leader" else known
            return {**term, **own, "role": event["role"], "peers": []}
        case "leader" | "leader_lost":
            return {**term, **known} if event["kind"] == "leader" else {**term, "leader": None}
        case "fault_set" | "fault_cleared":
            return {"faults": event.get("rules", [])}
        case kind:
            others = {
                "joining": {"role": "joining"},
                "joined": {"role": "follower"},
                "member_removed": {"role": "removed"},
            }
            return {**term, **others.get(kind, {})}


class _Cluster:
    """What the events have said about all nodes."""

    def __init__(self, names: Iterable[str], *, is_local: bool) -> None:
        self.nodes = {name: _Node() for name in names}
        self._is_local = is_local
        self._is_volatile = False

    def add(self, event: Event) -> bool:
        """Process an event; return whether that may change the judgement."""
        at_ms = time_of(event)
        kind = event["kind"]
        if kind in {"fault", "undone"}:
            self._on_fault(event, at_ms)
            return True
        node = self.nodes.get(event.get("node", ""))
        if node is None or kind in {"log", "election"}:
            return False
        if kind != "process":
            return node.add(event)
        node.set_process(PROCESS_STATES.get(event["state"], "running"), at_ms)
        return True

    def _on_fault(self, event: Event, at_ms: float) -> None:
        fault = event.get("fault")
        if not isinstance(fault, Mapping) or fault.get("skipped"):
            return
        if "processes" in fault:  # Other faults may keep a node down or paused.
            for name, state in fault["processes"].items():
                if name in self.nodes:
                    process = PROCESS_STATES.get(state, "running")
                    self.nodes[name].set_process(process, at_ms, fault["number"])
            return
        # Older recordings have only the action.
        for node in [self.nodes[name] for name in fault["targets"] if name in self.nodes]:
            if event["kind"] == "undone":
                if node.fault == fault["number"]:
                    node.set_process("running", at_ms)
            elif fault["action"] in _AFTER_ACTION:
                node.set_process(_AFTER_ACTION[fault["action"]], at_ms, fault["number"])
            elif fault["action"] in {"start", "resume"}:
                node.set_process("running", at_ms)

    def judge(self, now_ms: float = float("-inf")) -> Health:
        """Return the judgement. With a time, nodes that were not heard lately are silent."""
        unknown = SILENT if self._is_local else UNREACHABLE
        self._is_volatile |= any(
            node.fields.get("durability") == "memory" for node in self.nodes.values()
        )
        nodes = [
            Observation(name, node.process or unknown, is_volatile=self._is_volatile)
            if node.process or not node.fields or now_ms > node.silent_ms
            else observation_of(name, node.status)
            for name, node in self.nodes.items()
        ]
        for node in nodes:
            if node.status is None:  # After a pause, it is outdated until the next status.
                self.nodes[node.id].fields.pop("hears", None)
        leader = latest_leader(nodes, is_local=self._is_local)
        return assess(nodes, leader, is_local=self._is_local)


def timeline(events: Sequence[Event], nodes: Sequence[str]) -> list[tuple[float, Health]]:
    """Return each change of the judgement in a recording of one host, with its time.

    ``nodes`` are the members at its beginning.
    """
    cluster = _Cluster(nodes, is_local=True)
    found: list[tuple[float, Health]] = []
    voters: set[str] = set()
    for event in sorted(_with_exact_times(events), key=order_of):
        if "node" in event and event["node"] not in cluster.nodes:
            cluster.nodes[event["node"]] = _Node()
        if cluster.add(event):
            health = cluster.judge()
            # Whatever its process does then, a node that has ceased to be a voter is removed.
            left = [node.id for node in health.nodes if node.id in voters and not node.voter]
            are_reported = any(node.status.voters for node in cluster.nodes.values())
            voters = {node.id for node in health.nodes if node.voter and are_reported}
            for name in left:
                cluster.nodes[name].set_process("removed", time_of(event), fault=0)
                health = cluster.judge()
            if not found or health != found[-1][1]:
                found.append((time_of(event), health))
    return found


def _with_exact_times(events: Sequence[Event]) -> Iterator[Event]:
    """Correct the times of faults. They are recorded in advance, and again with their ends."""
    ended = [event["fault"] for event in events if event["kind"] == "undone"]
    times = {fault["number"]: fault["at_ms"] for fault in ended if "at_ms" in fault}
    for event in events:
        number = event.get("fault", {}).get("number") if event["kind"] == "fault" else None
        yield {**event, "t_ms": times[number]} if number in times else event


class HealthTracker:
    """Derives the events ``health``, ``load`` and ``history`` from live events.

    These must come in the order of their times, with an event ``members`` about every second.
    """

    def __init__(self, *, is_local: bool = True) -> None:
        self._cluster = _Cluster((), is_local=is_local)
        self._history = History()
        self._meter = LoadMeter()
        self._health: Health | None = None
        self._began_ms: float | None = None
        self._load_ms = float("-inf")

    def add(self, event: Event) -> list[dict[str, Any]]:
        """Process the next event; return the events that follow from it."""
        at_ms = time_of(event)
        is_members = event["kind"] == "members"
        if is_members:
            self._on_members(event, at_ms)
        derived = []
        if (is_members or self._on_event(event, at_ms)) and self._has_heard_all(at_ms):
            before = self._health
            health = self._health = self._cluster.judge(at_ms)
            self._history.add(at_ms, health)
            if is_members or health != before:
                derived.append(_event(at_ms, "health", health))
            if is_members:
                derived += self._load(at_ms, health)
        return derived + [
            _event(entry.t_ms, "history", entry) for entry in self._history.take(at_ms)
        ]

    def on_reply(self, name: str, reply: Event, at_ms: float) -> None:
        """Use the status of a node that publishes no state, such as one that asks to join."""
        if node := self._cluster.nodes.get(name):
            node.add({**reply, "kind": "status"})
            node.silent_ms = at_ms + REPLY_MS

    def _on_members(self, event: Event, at_ms: float) -> None:
        known = self._cluster.nodes
        self._cluster.nodes = {
            member["id"]: known.get(member["id"]) or _Node() for member in event["nodes"]
        }
        for member in event["nodes"]:
            if member["process"] != "unknown":
                state = member.get("failure") or PROCESS_STATES.get(member["process"], "running")
                self._cluster.nodes[member["id"]].set_process(state, at_ms)
        self._began_ms = at_ms if self._began_ms is None else self._began_ms

    def _on_event(self, event: Event, at_ms: float) -> bool:
        kind = event["kind"]
        node = self._cluster.nodes.get(event.get("node", ""))
        if node is None or kind == "messages":
            return False
        if kind not in {"state", "process"} and not node.fields:
            return False  # Only its state tells the role and the leader of a node.
        was_silent = kind == "state" and at_ms > node.silent_ms
        if kind == "state":
            # A node that is configured with a long election timeout also has long ticks.
            configured_ms = event.get("election_timeout_ms", 0) / event.get("backoff", 1)
            node.silent_ms = at_ms + max(SILENT_MS, configured_ms / 2)
        return self._cluster.add(event) or was_silent

    def _has_heard_all(self, at_ms: float) -> bool:
        """Return whether enough is known for a first judgement, or has had the time to arrive."""
        if self._began_ms is None:
            return False
        if self._health is not None or at_ms >= self._began_ms + 2 * SILENT_MS:
            return True
        return all(
            node.process or node.status.pid is not None for node in self._cluster.nodes.values()
        )

    def _load(self, at_ms: float, health: Health) -> list[dict[str, Any]]:
        if at_ms < self._load_ms + 500:
            return []  # The members are also listed when a process changes.
        is_first = self._load_ms == float("-inf")
        self._load_ms = at_ms
        answering = [node.id for node in health.nodes if node.role is not None]
        statuses = {name: self._cluster.nodes[name].status for name in answering}
        load = self._meter.measure(statuses, health)
        # The first has no rates, and would interrupt the lines of earlier samples.
        return [] if is_first else [_event(at_ms, "load", load)]


def _event(at_ms: float, kind: str, fields: msgspec.Struct) -> dict[str, Any]:
    return {"t_ms": at_ms, "kind": kind, **msgspec.to_builtins(fields)}
