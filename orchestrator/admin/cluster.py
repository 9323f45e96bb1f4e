"""What the commands know about any cluster: its identity, its nodes and its last leader."""

import msgspec

UP, KILLED, STOPPED, PAUSED = "up", "killed", "stopped", "paused"
"""Wanted states of a node."""


class NodeRecord(msgspec.Struct):
    """One node; its endpoints don't change while it is in the cluster."""

    name: str
    incarnation: int
    client: str
    peer: str
    events: str
    wanted: str = UP
    voter: bool = True
    """False for a new node that is still a learner."""


class LastLeader(msgspec.Struct, frozen=True):
    """The last known leader, with its term."""

    node: str
    term: int


class ClusterInfo(msgspec.Struct, kw_only=True):
    """A cluster, as its nodes or its state folder describe it."""

    cluster: str
    cluster_id: str
    """32 random hexadecimal digits, chosen when the cluster is created."""
    nodes: list[NodeRecord]
    leader: LastLeader | None = None
    old_leader: str | None = None
    slowness: float = 1.0
    """Election timeout of this run relative to the default; at least 1."""

    def node(self, name: str) -> NodeRecord:
        """Return the record of a node by its name."""
        return next(record for record in self.nodes if record.name == name)

    def quorum(self) -> int:
        """Return the size of a majority of the voters."""
        return len(self.voters()) // 2 + 1

    def voters(self) -> list[str]:
        """Return the names of the voters."""
        return [record.name for record in self.nodes if record.voter]

    def saw_leader(self, node: str | None, term: int | None) -> bool:
        """Record a leader; return whether its term is newer than the last known one."""
        if node is None or term is None or (self.leader is not None and self.leader.term >= term):
            return False
        if self.leader is not None and self.leader.node != node:
            self.old_leader = self.leader.node
        self.leader = LastLeader(node, term)
        return True


def endpoints(state: ClusterInfo) -> dict[str, str]:
    """Return the client endpoint of each node."""
    return {node.name: node.client for node in state.nodes}
