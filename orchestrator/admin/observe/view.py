"""Determines the present state of a cluster from the replies of its nodes and their processes.

If a node does not answer, its process shows why: it is paused, starting, crashed, or was stopped on
purpose.
"""

from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

import msgspec

from ...errors import BadConfiguration, NoCluster
from ...hosting.folder.paths import Paths
from ...hosting.folder.state import KILLED, STOPPED, ClusterState, NodeRecord, load_existing
from ...hosting.processes.ports import is_free, owner_of
from ...hosting.processes.process import Sample, is_alive, sample
from ...hosting.processes.runs import OtherNamespace, run_in
from ...hosting.supervision.supervisor import Child, Supervisor
from ..selectors import Candidates
from .probe import Prober, Reply, is_listening

if TYPE_CHECKING:
    from ..links.state import LinkState

ASK_SECONDS = 0.5
_KEYS_DIFFER = (
    "trusted_keys_differ: they are not those of {others}. Copy the newest trusted.json to all nodes"
)


class NodeView(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one node."""

    name: str
    state: str
    """ready, behind, removed, paused, silent, starting, killed, stopped, crashed or down."""
    role: str | None
    term: int | None
    commit: int | None
    applied: int | None
    client: str
    pid: int | None
    resident_bytes: int | None
    supervisor: str | None
    """The state that supervisord reports."""
    status: dict[str, Any] | None
    """The status reply of the node."""
    voter: bool = True
    """False for a learner."""

    @property
    def has_process(self) -> bool:
        """Whether there is a process, which may be paused."""
        return self.pid is not None


class ClusterView(msgspec.Struct, frozen=True, kw_only=True):
    """The state of all nodes, and of the cluster."""

    cluster: str
    nodes: list[NodeView]
    leader: str | None
    term: int | None
    quorum: int
    supervisor_running: bool | None
    """None if the nodes don't run under a supervisord of this host."""

    def node(self, name: str) -> NodeView:
        """Return the state of one node."""
        return next(node for node in self.nodes if node.name == name)

    @property
    def ready(self) -> bool:
        """Whether there is a leader and every node has caught up with it."""
        return self.leader is not None and all(node.state == "ready" for node in self.nodes)

    @property
    def size(self) -> int:
        """The number of voters."""
        return sum(node.voter for node in self.nodes)

    @property
    def answering(self) -> int:
        """The number of voters that answer."""
        return sum(node.status is not None for node in self.nodes if node.voter)

    @property
    def health(self) -> str:
        """``ok``, ``degraded`` (it works, with a problem), ``no quorum`` or ``down``."""
        if not any(node.has_process for node in self.nodes):
            return "down"
        # A leader that has lost its majority steps down only after an election timeout.
        if self.leader is None or self.answering < self.quorum:
            return "no quorum"
        well = self.ready and self.supervisor_running and not (self.alarms or self.faults)
        return "ok" if well else "degraded"

    @property
    def alarms(self) -> list[tuple[str, str]]:
        """All alarms, as (node, alarm)."""
        reported = [
            (node.name, alarm)
            for node in self.nodes
            for alarm in (node.status or {}).get("alarms", [])
        ]
        return reported + [
            (name, _KEYS_DIFFER.format(others=", ".join(others)))
            for name, others in self.differing_keys.items()
        ]

    @property
    def differing_keys(self) -> dict[str, list[str]]:
        """The nodes whose trusted keys are not those of a majority, and from whose they differ.

        Only nodes that report their trusted keys are compared.
        """
        digests = {
            node.name: digest
            for node in self.nodes
            if (digest := (node.status or {}).get("trusted_keys"))
        }
        others = {
            name: [other for other in digests if digests[other] != digest]
            for name, digest in digests.items()
        }
        return {name: found for name, found in others.items() if 2 * len(found) >= len(digests)}

    @property
    def faults(self) -> dict[str, list[Any]]:
        """The fault rules of each node that has any."""
        told = {node.name: (node.status or {}).get("faults") for node in self.nodes}
        return {name: rules for name, rules in told.items() if rules}

    @property
    def links(self) -> "LinkState":
        """The injected faults of the links."""
        from ..links.state import links_from_rules, parse_rules  # noqa: PLC0415 - rarely needed

        return links_from_rules({name: parse_rules(rules) for name, rules in self.faults.items()})

    def candidates(self, state: ClusterState) -> Candidates:
        """Return the nodes from which selectors choose."""
        return Candidates(
            names=[node.name for node in self.nodes],
            up=[node.name for node in self.nodes if node.has_process],
            paused=[node.name for node in self.nodes if node.state == "paused"],
            leader=self.leader,
            old_leader=state.old_leader,
            learners=frozenset(node.name for node in self.nodes if not node.voter),
        )


def observe(
    paths: Paths, state: ClusterState, prober: Prober, seconds: float = ASK_SECONDS
) -> ClusterView:
    """Return the state of the cluster; if a node is silent, this takes ``seconds``."""
    supervisor = Supervisor(paths)
    children = supervisor.children()
    samples: dict[str, Sample | None] = {
        name: sample(child.pid) if child.has_process else None for name, child in children.items()
    }
    if children:
        asked = [name for name, seen in samples.items() if seen is not None and not seen.paused]
    elif run_in(paths.run) is not None:  # only supervisord can't be reached
        asked = [node.name for node in state.nodes if is_listening(node.client)]
    else:
        asked = []
    statuses = {
        name: status
        for name, status in prober.statuses(asked, seconds).items()
        if status.get("cluster_id") == state.cluster_id
    }
    nodes = [
        _node_view(node, children.get(node.name), samples.get(node.name), statuses.get(node.name))
        for node in state.nodes
    ]
    leaders = [node for node in nodes if node.role == "leader"]
    leader = max(leaders, key=lambda node: node.term or 0, default=None)
    return ClusterView(
        cluster=state.cluster,
        nodes=nodes,
        leader=leader.name if leader else None,
        term=leader.term if leader else None,
        quorum=state.quorum(),
        supervisor_running=bool(children),
    )


def observe_once(paths: Paths, state: ClusterState) -> ClusterView:
    """Return the state of the cluster, using new sockets."""
    with closing(Prober(endpoints(state))) as prober:
        return observe(paths, state, prober)


def endpoints(state: ClusterState) -> dict[str, str]:
    """Return the client endpoint of each node."""
    return {node.name: node.client for node in state.nodes}


def require_running(paths: Paths, view: ClusterView) -> None:
    """Check that the cluster runs and can be controlled.

    Raises:
        NoCluster: it does not run.
        BadConfiguration: supervisord can't be reached.
    """
    if view.supervisor_running:
        return
    if any(node.has_process for node in view.nodes):
        raise supervisor_unreachable(paths, [node.name for node in view.nodes])
    raise NoCluster("the cluster is not running", hint="bin/cluster up   starts it")


def load_running(paths: Paths) -> ClusterState:
    """Read the state of a running cluster, before requests are sent to its nodes.

    This check is needed because another cluster may use the same ports, and the cluster of a copied
    folder even has the same id.

    Raises:
        NoCluster: the cluster of this folder does not run.
    """
    state = load_existing(paths)
    if state.supervisor is not None and is_alive(state.supervisor):
        return state  # `load` has checked that it belongs to this folder
    with suppress(OtherNamespace):  # the nodes may be reachable anyway
        if not Supervisor(paths).is_running() and run_in(paths.run) is None:
            raise NoCluster("no node is running", hint="bin/cluster up")
    return state


def describe_used_ports(state: ClusterState, names: list[str]) -> list[str]:
    """Describe the ports of these nodes that are in use, a line for each program."""
    users: dict[str, list[str]] = {}
    for node, what, port in state.ports():
        if node in names and not is_free(state.host, port):
            users.setdefault(owner_of(port), []).append(f"{port} ({node}, {what})")
    return [
        f"port {ports[0]} is in use by {user}"
        if len(ports) == 1
        else f"ports {', '.join(ports[:3])}{' and more' if len(ports) > 3 else ''} are in use by "
        f"{user}"
        for user, ports in users.items()
    ]


def supervisor_unreachable(paths: Paths, names: list[str]) -> BadConfiguration:
    """Return the error for a running cluster whose supervisord has lost its socket."""
    kept = all(paths.data(name).is_dir() and any(paths.data(name).iterdir()) for name in names)
    if kept:
        hint = "bin/cluster down && bin/cluster up   restarts it; its data is on disk"
    else:
        hint = (
            "bin/cluster snapshot save FILE   saves the data, which is only in memory; then\n"
            "bin/cluster down && bin/cluster snapshot restore FILE && bin/cluster up"
        )
    return BadConfiguration(
        f"the cluster runs, but supervisord can't be reached: its socket in {paths.run} was "
        "deleted. The nodes still work, but can't be started or stopped one by one",
        hint=hint,
    )


def _node_view(
    node: NodeRecord, child: Child | None, seen: Sample | None, status: Reply | None
) -> NodeView:
    pid = child.pid if child and seen and not seen.zombie else None
    if pid is None and status is not None:
        pid = status.get("pid")
    return NodeView(
        name=node.name,
        state=_state_of(node, child, seen, status),
        role=role_of(node, status),
        term=status.get("term") if status else None,
        commit=status.get("commit") if status else None,
        applied=status.get("applied") if status else None,
        client=node.client,
        pid=pid,
        resident_bytes=seen.resident_bytes if seen and pid else None,
        supervisor=child.state if child else None,
        status=status,
        voter=node.voter and not _is_removed(status),
    )


def role_of(node: NodeRecord, status: Reply | None) -> str | None:
    """Return the role of a node; None if it does not answer."""
    role = status.get("role") if status else None
    return "learner" if role == "follower" and not node.voter else role


def _is_removed(status: Reply | None) -> bool:
    """Return whether the node was removed from the cluster, but still runs."""
    return status is not None and status.get("role") == "removed"


def node_state(status: Reply) -> str:
    """Return the state of a node that answers."""
    if _is_removed(status):
        return "removed"
    return "ready" if status.get("caught_up") and status.get("leader") else "behind"


def _state_of(
    node: NodeRecord, child: Child | None, seen: Sample | None, status: Reply | None
) -> str:
    if status is not None:
        return node_state(status)
    if seen is not None and seen.paused:
        return "paused"
    if child is not None and child.has_process:
        return "starting" if child.state == "STARTING" else "silent"
    if node.wanted in {KILLED, STOPPED}:
        return node.wanted
    if child is None or (child.state == "EXITED" and child.exit_status == 0):
        return "down"
    # After BACKOFF, supervisord starts the node again; after FATAL and EXITED, it does not.
    return "crashed" if child.state in {"BACKOFF", "FATAL", "EXITED"} else "down"
