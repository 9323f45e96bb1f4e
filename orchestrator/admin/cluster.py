"""What the commands know about any cluster: its identity, nodes, members and last leader."""

import msgspec

UP, KILLED, STOPPED, PAUSED = "up", "killed", "stopped", "paused"
"""Wanted states of a node."""
PLANNED, ASKED, COMMITTED = "planned", "asked", "committed"
"""Steps of a membership change; each is stored before it begins."""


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


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """A member of the leader's configuration; a name may occur with two incarnations."""

    id: str
    incarnation: int
    peer: str
    client: str
    role: str
    """``voter`` or ``learner``."""
    joins: bool = False
    """Whether the node will become a voter once it has caught up."""
    leaves: bool = False
    """Whether the node will be removed at the end of a planned change."""
    joined: bool = True
    """Whether a process has joined as this member."""
    caught_up: bool | None = None
    match: int | None = None
    """The match index of its log; None if it is unknown."""

    @property
    def stays_voter(self) -> bool:
        """Whether the node is a voter and will remain a voter."""
        return self.role == "voter" and not self.leaves


class Members(msgspec.Struct, frozen=True, kw_only=True):
    """The latest configuration of the leader."""

    members: list[Member]
    changing: bool = False
    """Whether a change is in its joint phase, or not committed yet."""

    def of(self, name: str) -> list[Member]:
        """Return all members with this name."""
        return [member for member in self.members if member.id == name]

    @property
    def quiet(self) -> bool:
        """Whether no change is under way."""
        return not self.changing and not any(
            member.joins or member.leaves for member in self.members
        )


class MembershipChange(msgspec.Struct, kw_only=True):
    """An unfinished membership change, from which a later command continues after a crash."""

    words: str
    """The command, such as ``scale 5``."""
    step: str = PLANNED
    """``planned``: not requested yet. ``asked``: requested, and maybe committed. ``committed``."""
    added: list[str] = []
    removed: list[str] = []
    replaced: list[str] = []
    former: dict[str, int] = {}
    """Incarnation of each replaced node, so that a repeated request does not replace its successor.
    """
    aside: dict[str, str] = {}
    """Names of the archived directories by node. They are stored before a directory is moved, so
    that the directory of a new incarnation is not archived in its place."""
    cleared: list[str] = []
    """Nodes whose process has ended and whose directory is archived."""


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

    @property
    def extra_seconds(self) -> float:
        """The seconds to add to a time limit if elections are slower than by default.

        They are enough for about three elections.
        """
        return self.slowness - 1.0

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
