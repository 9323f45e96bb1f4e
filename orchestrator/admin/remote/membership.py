"""Admits and removes nodes whose processes run elsewhere."""

from ...errors import TryAgain
from ..access import current_view, require_supported_nodes
from ..addresses import parse_address, shown
from ..cluster import MembershipChange, NodeRecord
from ..membership.change import ChangeExecutor
from ..membership.operation import NewNode, Notify, Operation
from ..membership.requests import ASK_SECONDS, MembershipRequests
from ..observe.election_wait import LeaderWait
from ..observe.view import ClusterView
from .access import RemoteAccess


class RemoteOperation(Operation):
    """Changes only the configuration: a new node votes when its process has joined and caught up.

    Raises:
        NoQuorum: the cluster can't take requests.
    """

    def __init__(self, cluster: RemoteAccess, notify: Notify) -> None:
        self._timeout = cluster.timeout
        self._without_leader: ClusterView | None = None
        wait = LeaderWait(ASK_SECONDS, self._timeout)  # Silent nodes delay each look at the nodes.
        found = cluster.look_up()
        state = found.state
        cluster.require_quorum(state)
        if state.leader is None:
            view = wait.last_view(lambda: current_view(cluster, state))
            self._without_leader = None if view.assess().leader else view
        # Now all members are asked: an endpoint may be that of a node which was removed.
        self._members = (found if self._without_leader else cluster.look_up()).members
        names = dict.fromkeys(member.id for member in self._members.members)
        super().__init__(cluster, state, list(names), notify)
        require_supported_nodes(cluster)

    def observe(self) -> ClusterView:
        """Return the state of the nodes that are members now."""
        return current_view(self.cluster, self.cluster.load())

    def executor(self) -> ChangeExecutor:
        """Return an executor that controls no processes.

        Raises:
            TryAgain: the wait for a leader has failed.
        """
        if (view := self._without_leader) is not None:
            message = f"there is no leader: {view.assess().summary}"
            raise TryAgain(message, hint=view.hint_without_leader, nothing_was="done")
        requests = MembershipRequests(self.cluster, self.state, self._timeout)
        return ChangeExecutor(self.state, requests)

    def _address_conflict(self, node: NewNode) -> str:
        others = [
            member.client for member in self._members.of(node.name) if member.client != node.client
        ]
        return f"{node.name} is a member already, at {shown(others[0])}" if others else ""

    def _plan_addition(self, node: NewNode) -> tuple[MembershipChange, list[NodeRecord]]:
        address = parse_address(node.client)
        record = NodeRecord(node.name, 0, node.client, address.peer, address.events)
        return MembershipChange(words=f"add {node.name}", added=[node.name]), [record]
