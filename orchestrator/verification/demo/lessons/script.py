"""What the script of a lesson can do with a simulated cluster, and the steps that it records.

A script only decides what chance decides in a real cluster: whose election timer runs out, which
messages are lost or late, and when a process dies. Everything else is done by the nodes.
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Any

import msgspec

from raftcache.common.text.names import name_of
from raftcache.monitoring.health.model import NodeHealth
from raftcache.monitoring.health.tracker import timeline
from raftcache.raft.messages import Message
from raftcache.raft.state import RaftState
from raftcache.raft.types import Entry, EntryKind, Role
from raftcache.store.model.commands import Set, decode_commands

from ...report.report import shown
from ...report.run import Fault, LessonStep, LogEntry, NodeState
from ...simulation.cluster import SimulatedCluster
from ...simulation.profile import Profile
from ...simulation.workload.history import FINAL, OpenRequest, RunHistory, text_of
from ...simulation.world.calls import SimulatedCall, peer_frame
from ...simulation.world.network import links_between

PROFILE = Profile(delay_us=(2_000, 2_000), disk_us=(1_000, 1_000), turn_us=(100, 100))
"""Nothing in this profile is random, so that each run of a lesson is the same."""
TIMEOUT_TICKS = 20
"""The election timeout of the nodes that a script has chosen."""
_NEVER_TICKS = 10_000
_REQUEST_MS = 400
_IDLE_MS = 100


class Script:
    """A simulated cluster, its clients and the steps so far.

    Args:
        profile: the size of the cluster, and the speed of its parts.
        is_broken: a rule is switched off. The simulator's invariants are not checked then, so that
            the run continues until clients see the damage.
    """

    def __init__(self, profile: Profile, *, is_broken: bool) -> None:
        self.cluster = SimulatedCluster("lesson", profile)
        self.events: list[dict[str, Any]] = []
        self.cluster.events = self.events
        self.cluster.checks.enabled = not is_broken
        self.history = RunHistory(profile)
        self.steps: list[LessonStep] = []
        self.faults: list[Fault] = []
        self._impatient: tuple[str, ...] = ()
        self._requests: list[tuple[OpenRequest, SimulatedCall]] = []
        """The requests whose answer no step has shown yet."""
        self._keys: set[str] = set()
        self._first_index = 0
        """Where the pictures of the logs begin. The entries before set up the cluster."""

    def begin(self, leader: str) -> None:
        """Start the cluster, and let it elect this leader and commit ``x=1``."""
        self.cluster.up()
        self.elect(leader)
        self.idle()
        self._first_index = self.state(leader).log.last_index + 1
        self.answer(self.write(1, leader, "x", "1"))
        self.idle()

    def end(self) -> None:
        """Read every key once more, so that the checker notices lost writes."""
        leader = self.cluster.leader()
        assert leader is not None, "a lesson ends with a leader"
        for key in sorted(self._keys):
            self.answer(self.read(FINAL, leader, key))
        self.idle(20)
        self._end_faults(lambda _: True)

    # Time

    @property
    def now_ms(self) -> float:
        """The virtual time."""
        return self.cluster.scheduler.now_us / 1_000

    def until(self, condition: Callable[[], bool]) -> None:
        """Let time pass until a condition holds."""

        def holds() -> bool:
            for process in self.cluster.running:
                ticks = TIMEOUT_TICKS if process.name in self._impatient else _NEVER_TICKS
                process.server.raft.state.election_timeout_ticks = ticks
            return condition()

        self.cluster.run_until(holds)

    def idle(self, duration_ms: int = _IDLE_MS) -> None:
        """Let time pass; by default enough for all connected nodes to agree."""
        end_ms = self.now_ms + duration_ms
        self.until(lambda: self.now_ms >= end_ms)

    def time_out(self, *names: str) -> None:
        """From now on, let the election timers of these nodes run out, and no others."""
        self._impatient = names

    def elect(self, name: str) -> None:
        """Let a node stand for election until it has won."""
        self.time_out(name)
        self.until(lambda: self.leads(name))
        self.time_out()

    # Faults

    def kill(self, name: str) -> None:
        """Kill a node."""
        self._begin_fault("kill", name, [name])
        self.cluster.kill(name)

    def start(self, name: str) -> None:
        """Start a killed node with the data on its disk."""
        self._end_faults(lambda fault: fault.text == f"kill {name}")
        self.cluster.start(name)

    def partition(self, group: list[str]) -> None:
        """Cut the links between a group and all other nodes."""
        others = [name for name in self.cluster.names if name not in group]
        words = f"{', '.join(group)} | {', '.join(others)}"
        self._begin_fault("partition", words, group if len(group) < len(others) else others)
        self.cluster.network.cut(links_between(group, others, both_ways=True))

    def lose(self, what: str, is_lost: Callable[[str, str, Message], bool]) -> None:
        """Lose the selected messages (source, target, message), and no others."""
        self._end_faults(lambda fault: fault.action == "loss")
        self._begin_fault("loss", f"of {what}")
        self.cluster.network.blocks = lambda source, target, data: any(
            is_lost(source, target, message) for message in peer_frame(data).messages
        )

    def delay(self, what: str, delay_us: Callable[[str, str], int]) -> None:
        """Delay the messages of each link (source, target)."""
        self._begin_fault("delay", what)
        self.cluster.network.delays = lambda target, data: delay_us(
            name_of(peer_frame(data).source), target
        )

    def heal(self) -> None:
        """Let all messages arrive in time again."""
        self._end_faults(lambda fault: fault.action != "kill")
        self.cluster.heal()

    def _begin_fault(self, action: str, words: str, taken_away: Iterable[str] = ()) -> None:
        ends = any(map(self.leads, taken_away))
        text = f"{action} {words}"
        self.faults.append(Fault(self.now_ms, inf, text, action, ends_leadership=ends))

    def _end_faults(self, ends: Callable[[Fault], bool]) -> None:
        for position, fault in enumerate(self.faults):
            if fault.to_ms == inf and ends(fault):
                self.faults[position] = msgspec.structs.replace(fault, to_ms=self.now_ms)

    # Clients

    def write(self, client: int, node: str, key: str, value: str) -> SimulatedCall:
        """Send a write to a node."""
        self._keys.add(key)
        return self._send(client, node, "set", key=key, value=value)

    def read(self, client: int, node: str, key: str) -> SimulatedCall:
        """Send a linearizable read to a node."""
        return self._send(client, node, "get", key=key)

    def answer(self, call: SimulatedCall) -> None:
        """Let time pass until a request is answered."""
        self.until(lambda: call.done)

    def _send(self, client: int, node: str, op: str, **fields: str) -> SimulatedCall:
        scheduler = self.cluster.scheduler
        request = OpenRequest(client, node, op, fields, scheduler.now_us)
        self.history.begin(request)
        call = self.cluster.request(node, op, timeout_ms=_REQUEST_MS, **fields)  # type: ignore[arg-type]  # none is a flag
        call.on_answer = lambda _: self.history.end(request, call.reply, scheduler.now_us)
        self._requests.append((request, call))
        return call

    # What the nodes know

    def state(self, name: str) -> RaftState:
        """Return the state of a node; for a dead node, its last state."""
        process = self.cluster.hosts[name].process
        assert process is not None, "all nodes start with the lesson"
        return process.server.raft.state

    def leads(self, name: str) -> bool:
        """Return whether a node considers itself the leader."""
        return self.state(name).role is Role.LEADER

    def stores(self, name: str, write: str) -> bool:
        """Return whether a node has a write, such as ``x=2``, on its disk."""
        state = self.state(name)
        entries = state.log.entries
        return any(
            entry.index <= state.persisted_index and _text(entry) == write for entry in entries
        )

    def step(self, title: str, text: str, rule: str = "", *, is_wrong: bool = False) -> None:
        """Record a step, with the present state of the nodes and the requests."""
        _, health = timeline(self.events, self.cluster.names)[-1]
        self.steps.append(
            LessonStep(
                at_ms=self.now_ms,
                title=title,
                text=text,
                rule=rule,
                is_wrong=is_wrong,
                nodes=[self._node(node) for node in health.nodes],
                requests=[self._describe(*sent) for sent in self._requests],
            )
        )
        self._requests = [sent for sent in self._requests if self._waits(sent[1])]

    def alternative(self, other: "Script") -> None:
        """Add the last step of another run, which is not on the time axis of this one."""
        self.steps.append(msgspec.structs.replace(other.steps[-1], at_ms=None))

    def _node(self, node: NodeHealth) -> NodeState:
        state = self.state(node.id)
        return NodeState(
            name=node.id,
            role=shown(node).role,
            condition=node.condition,
            term=state.current_term,
            voted_for=name_of(state.voted_for or ""),
            log=[
                LogEntry(entry.index, entry.term, _text(entry), entry.index <= state.commit_index)
                for entry in state.log.entries
                if entry.index >= self._first_index
            ],
        )

    def _waits(self, call: SimulatedCall) -> bool:
        host = self.cluster.hosts[call.node]
        return not call.done and host.is_running and call.life in {0, host.lives}

    def _describe(self, request: OpenRequest, call: SimulatedCall) -> str:
        key = request.fields["key"]
        asked = f"reads {key}" if request.op == "get" else f"writes {key}={request.fields['value']}"
        if not call.done:
            result = "waiting" if self._waits(call) else "no answer"
        elif not call.reply["ok"]:
            is_unknown = request.op == "set" and call.reply["applied"] != "no"
            result = "outcome unknown" if is_unknown else f"failed ({call.reply['error']})"
        elif request.op == "get":
            result = f"{key}={text_of(call.reply['value'])}" if call.reply["found"] else "not found"
        else:
            result = "acknowledged"
        return f"c{request.client} {asked} at {request.node}: {result}"


def _text(entry: Entry) -> str:
    """Return what an entry does: ``x=2``, or ``no-op`` if it changes no key."""
    commands = decode_commands(entry.data) if entry.kind is EntryKind.COMMANDS else []
    writes = [command for command in commands if isinstance(command, Set)]
    return " ".join(f"{write.key.decode()}={write.value.decode()}" for write in writes) or "no-op"
