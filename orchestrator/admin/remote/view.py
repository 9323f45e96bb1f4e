"""Determines the state of a cluster from the replies of its nodes alone."""

from collections.abc import Mapping

from ...hosting.folder.state import ClusterState, NodeRecord
from ..observe.probe import Reply
from ..observe.view import ClusterView, NodeView, node_state, role_of

UNREACHABLE = "unreachable"
OTHER_CLUSTER = "other cluster"
"""The state of a node that answers, but belongs to another cluster."""


class RemoteView(ClusterView, frozen=True, kw_only=True):
    """The state of the nodes as far as they can be reached from here."""

    @property
    def health(self) -> str:
        """As for a local cluster.

        If a node knows a leader, the cluster has a quorum, even if this host reaches fewer nodes.
        """
        if self.leader is None:
            return "no quorum" if any(node.status for node in self.nodes) else "down"
        return "ok" if self.ready and not (self.alarms or self.faults) else "degraded"


def view_of(state: ClusterState, statuses: Mapping[str, Reply]) -> RemoteView:
    """Return the state of the cluster from the statuses of the nodes that answer."""
    own = {
        name: status
        for name, status in statuses.items()
        if _cluster_of(status) in {"", state.cluster_id} and status.get("node") == name
    }
    leading = max(
        (status for status in own.values() if status["leader"] is not None),
        key=lambda status: int(status["term"]),
        default=None,
    )
    return RemoteView(
        cluster=state.cluster,
        nodes=[
            _node_view(node, own.get(node.name), answers=node.name in statuses)
            for node in state.nodes
        ],
        leader=None if leading is None else str(leading["leader"]["id"]),
        term=None if leading is None else int(leading["term"]),
        quorum=state.quorum(),
        supervisor_running=None,
    )


def _cluster_of(status: Reply) -> str:
    """Return the id of the cluster of a node; empty while it looks for one."""
    return str(status.get("cluster_id") or "")


def _node_view(node: NodeRecord, status: Reply | None, *, answers: bool) -> NodeView:
    told = status or {}
    process = (told.get("metrics") or {}).get("process") or {}
    return NodeView(
        name=node.name,
        state=node_state(status) if status else OTHER_CLUSTER if answers else UNREACHABLE,
        role=role_of(node, status),
        term=told.get("term"),
        commit=told.get("commit"),
        applied=told.get("applied"),
        client=node.client,
        pid=told.get("pid"),
        resident_bytes=process.get("memory_bytes"),
        supervisor=None,
        status=status,
        voter=node.voter and told.get("role") != "removed",
    )
