"""Determines the present state of a cluster from the replies of its nodes and their processes.

If a node on this host does not answer, its process shows why: it is paused, starting, crashed, or
was stopped on purpose. Of a node elsewhere, it is only known that it is unreachable.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.diagnosis import Diagnosis, Obstacle
from raftcache.monitoring.health.disks import describe_rules, is_stalling
from raftcache.monitoring.health.links import is_cut
from raftcache.monitoring.health.model import Health
from raftcache.monitoring.health.observations import (
    CRASHING,
    DAMAGED,
    SILENT,
    Leader,
    Observation,
    alarms_of,
    differing_keys,
    latest_leader,
    state_of,
    unheard_followers,
)
from raftcache.monitoring.health.verdict import assess
from raftcache.status import Status, statuses_of

from ...errors import OrchestratorError, UsageError
from ..cluster import ClusterInfo, NodeRecord
from ..selectors import Candidates, resolve
from .probe import Reply

if TYPE_CHECKING:
    from ..links import LinkState

ASK_SECONDS = 0.5
ANSWER_SECONDS = 2.0
"""How long to wait for a node on another host. With encryption, a reply takes five round trips."""


class ProcessView(msgspec.Struct, frozen=True):
    """What is known about the process of a node without asking the node."""

    state: str
    """The state of the node if it does not answer."""
    pid: int | None = None
    resident_bytes: int | None = None
    supervisor: str | None = None
    damaged: bool = False
    lost_state: bool = False
    is_volatile: bool = False


class NodeView(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one node."""

    name: str
    state: str
    """``ready``, ``behind`` or ``removed`` if the node answers; otherwise the state of its
    process, such as ``starting``, ``paused``, ``killed``, ``stopped``, ``crashed`` or ``down``."""
    role: str | None
    """Such as ``leader``, ``follower`` or ``learner``; None if the node does not answer."""
    term: int | None
    commit: int | None
    """The index of the last log entry that the node knows to be committed."""
    applied: int | None
    """The index of the last log entry that the node has applied."""
    client: str
    """The endpoint to which clients connect."""
    pid: int | None
    resident_bytes: int | None
    supervisor: str | None
    """The state that supervisord reports."""
    status: dict[str, Any] | None
    """The reply of the node as it was sent, for JSON. Code reads :attr:`reported`."""
    voter: bool = True
    """False for a learner."""
    damaged: bool = False
    """Whether its process has ended because it can't use its data."""
    lost_state: bool = False
    """Whether it is down, and its folder is known to hold no state."""
    is_volatile: bool = False
    """Whether it does not answer, and was started with ``durability: memory``."""

    @property
    def has_process(self) -> bool:
        """Whether there is a process, which may be paused."""
        return self.pid is not None

    @property
    def reported(self) -> Status:
        """Its status, with only defaults if it does not answer."""
        return Status.of(self.status or {})

    @property
    def observation(self) -> Observation:
        """This node's state in the form that :mod:`raftcache.monitoring.health` takes."""
        state = self.state
        if self.damaged:
            state = DAMAGED
        elif state == "crashed" and self.supervisor == "BACKOFF":  # It will be started again.
            state = CRASHING
        status = None if self.status is None else self.reported
        return Observation(self.name, state, status, self.voter, self.lost_state, self.is_volatile)


class ClusterView(msgspec.Struct, frozen=True, kw_only=True):
    """The state of all nodes, and of the cluster."""

    cluster: str
    nodes: list[NodeView]
    """The state of each node, including nodes that are down."""
    leader: str | None
    term: int | None
    quorum: int
    """How many voters make a majority."""
    supervisor_running: bool | None
    """None if the nodes don't run under a supervisord of this host."""
    listed_disk_faults: dict[str, dict[str, Any]] = {}
    """The rules in the file of faults, for nodes that do not answer."""

    def node(self, name: str) -> NodeView:
        """Return the state of one node.

        Raises:
            UsageError: The cluster has no node with this name.
        """
        for node in self.nodes:
            if node.name == name:
                return node
        names = ", ".join(node.name for node in self.nodes)
        raise UsageError(f"no node is called {name!r}", hint=f"the nodes are {names}")

    @property
    def ready(self) -> bool:
        """Whether there is a leader and every node has caught up with it."""
        return self.leader is not None and all(node.state == "ready" for node in self.nodes)

    @property
    def running(self) -> list[str]:
        """The nodes whose process exists and is not paused."""
        return [node.name for node in self.nodes if node.has_process and node.state != "paused"]

    @property
    def size(self) -> int:
        """The number of voters."""
        return sum(node.voter for node in self.nodes)

    @property
    def answering(self) -> int:
        """The number of voters that answer."""
        return sum(node.status is not None for node in self.nodes if node.voter)

    @property
    def _claim(self) -> Leader | None:
        return None if self.leader is None else Leader(self.leader, self.term or 0)

    def diagnose(self) -> Diagnosis:
        """Return which nodes can vote, why there can be no leader, and which commands help."""
        nodes = [node.observation for node in self.nodes]
        return Diagnosis(nodes, self._claim, is_local=self.supervisor_running is not None)

    def obstacle(self, names: Collection[str] = ()) -> Obstacle | None:
        """Return why there can be no leader, or why some of these nodes can't catch up with it.

        Returns None if nothing is in the way. Without a running local supervisord, the result is
        always None, because the state of the processes is unknown.
        """
        return self.diagnose().obstacle_of(names) if self.supervisor_running else None

    @property
    def lack_of_leader(self) -> str:
        """What a command can say if it has found no leader: a silent node may be the leader."""
        is_known = all(node.state != SILENT for node in self.nodes)
        return "there is no leader" if is_known else "no leader answers"

    @property
    def hint_without_leader(self) -> str:
        """What helps a command that has found no leader."""
        if obstacle := self.obstacle():
            return obstacle.remedy
        return "".join(self.diagnose().network_advice()) or f"{PROGRAM} status   says why"

    def assess(self, *, gateway_problem: str = "") -> Health:
        """Return the health of the cluster, with its problems and advice.

        If the gateway is not ready, pass the reason as ``gateway_problem``.
        """
        has_lost_supervisor = self.supervisor_running is False
        health = assess(
            [node.observation for node in self.nodes],
            self._claim,
            is_local=self.supervisor_running is not None,
            other_problem="supervisord does not answer" if has_lost_supervisor else gateway_problem,
        )
        if has_lost_supervisor:  # The advised commands need it.
            return msgspec.structs.replace(health, advice=(), next_command="")
        if gateway_problem and health.leader:
            problem = f"Redis and HTTP clients are not served: {gateway_problem}"
            first = 1 if health.writes else 0  # What stops writes concerns all clients.
            problems = (*health.problems[:first], problem, *health.problems[first:])
            return msgspec.structs.replace(health, problems=problems)
        return health

    @property
    def health(self) -> str:
        """``ok``, ``degraded`` (it works, with a problem), ``no quorum`` or ``down``."""
        return self.assess().health

    @property
    def alarms(self) -> list[tuple[str, str]]:
        """All alarms, as (node, alarm)."""
        found = alarms_of([node.observation for node in self.nodes])
        return [(name, alarm) for name, alarms in found.items() for alarm in alarms]

    @property
    def differing_keys(self) -> dict[str, list[str]]:
        """The nodes whose trusted credentials differ from the majority's.

        Each of these nodes is mapped to the nodes that it disagrees with.
        """
        return differing_keys([node.observation for node in self.nodes])

    @property
    def statuses(self) -> dict[str, Reply]:
        """The reply of each node that answers, as it was sent."""
        return {node.name: node.status for node in self.nodes if node.status is not None}

    @property
    def reported(self) -> dict[str, Status]:
        """The status of each node that answers."""
        return statuses_of(self.statuses)

    @property
    def builds(self) -> dict[str, str]:
        """The build of each node that answers."""
        return {name: status.build for name, status in self.reported.items()}

    @property
    def faults(self) -> dict[str, list[Any]]:
        """The fault rules of each node that has any."""
        return {name: status.faults for name, status in self.reported.items() if status.faults}

    @property
    def links(self) -> "LinkState":
        """The injected faults of the links."""
        from ..links import links_from_rules, parse_rules  # noqa: PLC0415 - rarely needed

        return links_from_rules({name: parse_rules(rules) for name, rules in self.faults.items()})

    @property
    def disk_faults(self) -> dict[str, dict[str, Any]]:
        """The rule of each node whose disk has an injected fault."""
        reported = {name: status.disk_fault for name, status in self.reported.items()}
        return {name: rule for name, rule in (self.listed_disk_faults | reported).items() if rule}

    def describe_disk_faults(self) -> list[str]:
        """Describe the injected faults of disks, a line for each."""
        return describe_rules(self.disk_faults)

    def describe_faults(self) -> str:
        """Name the injected faults of links and disks; empty if there are none."""
        from ..links import describe_links  # noqa: PLC0415 - rarely needed

        links = describe_links(self.links, [node.name for node in self.nodes])
        lines = [*links, *self.describe_disk_faults()]
        return "\n  ".join(["injected faults are in force:", *lines]) if lines else ""

    def add_faults_to(self, error: OrchestratorError) -> OrchestratorError:
        """Name the injected faults in an error, unless it already advises `heal`; return it."""
        if f"{PROGRAM} heal" not in error.hint and (faults := self.describe_faults()):
            error.reason += f"\n{faults}"
            error.hint = f"{PROGRAM} heal   ends these faults\n{error.hint}".rstrip()
        return error

    def is_stalled(self, names: Collection[str]) -> bool:
        """Return whether an injected fault may keep one of these nodes from ever catching up."""
        diagnosis = self.diagnose()
        stalled = {name for name, rule in self.disk_faults.items() if is_stalling(rule)}
        if stalled and diagnosis.voters.spare(set(diagnosis.may_vote) - stalled) < 0:
            return True
        leader = self.assess().leader or ""
        cuts = diagnosis.injected_cuts
        return any(name in stalled or is_cut(cuts, name, leader) for name in names)

    def select(self, state: ClusterInfo, texts: Sequence[str]) -> list[str]:
        """Return the nodes that selectors match.

        Raises:
            UsageError: there is none.
        """
        names = resolve(texts, self.candidates(state))
        if not names:
            raise UsageError(f"no node matches {', '.join(texts)}", hint=f"{PROGRAM} status")
        return names

    def candidates(self, state: ClusterInfo) -> Candidates:
        """Return the nodes from which selectors choose."""
        up = [node.name for node in self.nodes if node.has_process]
        # A node that was cut off or paused may still claim to lead, while its successor is silent.
        has_successor = any(
            status.leader and (status.term or 0) > (self.term or 0)
            for status in self.reported.values()
        )
        return Candidates(
            names=[node.name for node in self.nodes],
            up=up,
            paused=[node.name for node in self.nodes if node.state == "paused"],
            leader=None if has_successor else self.leader,
            old_leader=state.old_leader,
            learners=frozenset(node.name for node in self.nodes if not node.voter),
            silent=frozenset(up).difference(self.statuses),
            may_elect=self.diagnose().missing_majority() is None,
        )


def view_of(
    state: ClusterInfo,
    statuses: Mapping[str, Reply],
    processes: Mapping[str, ProcessView],
    *,
    supervisor_running: bool | None = None,
) -> ClusterView:
    """Return the state of a cluster from the statuses of the nodes that answer."""
    nodes = [
        _node_view(node, processes[node.name], statuses.get(node.name)) for node in state.nodes
    ]
    observed = [node.observation for node in nodes]
    claim = latest_leader(observed, is_local=supervisor_running is not None)
    leader, term = claim or (None, None)
    # A node that hears its leader can't know that its own responses are lost.
    unheard = unheard_followers(observed, claim)
    nodes = [
        msgspec.structs.replace(node, state="behind")
        if node.state == "ready" and node.name in unheard
        else node
        for node in nodes
    ]
    return ClusterView(
        cluster=state.cluster,
        nodes=nodes,
        leader=leader,
        term=term,
        quorum=state.quorum(),
        supervisor_running=supervisor_running,
    )


def _node_view(node: NodeRecord, process: ProcessView, reply: Reply | None) -> NodeView:
    status = Status.of(reply or {})
    role = status.role
    return NodeView(
        name=node.name,
        state=process.state if reply is None else state_of(status),
        role="learner" if role == "follower" and not node.voter else role,
        term=status.term,
        commit=status.commit,
        applied=status.applied,
        client=node.client,
        pid=process.pid or status.pid,
        resident_bytes=process.resident_bytes
        if process.pid
        else status.metrics.process.memory_bytes,
        supervisor=process.supervisor,
        status=reply,
        damaged=process.damaged,
        lost_state=process.lost_state,
        is_volatile=process.is_volatile,
        voter=node.voter and role != "removed",
    )
