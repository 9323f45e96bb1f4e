"""Which nodes are a majority, and how many of them may fail."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, Self

from .observations import Observation


class Voters(NamedTuple):
    """The voters. In a joint configuration, a majority of ``outgoing`` must agree, too."""

    incoming: frozenset[str]
    outgoing: frozenset[str]

    @classmethod
    def of(cls, nodes: Sequence[Observation], leader: str | None) -> Self:
        """Return the voters according to the leader, or else to the node that knows most."""
        newest = max(
            (node for node in nodes if node.get("voters")),
            key=lambda node: (node.id == leader, node.get("commit") or 0, node.get("term") or 0),
            default=None,
        )
        if newest is None:
            names = [node.id for node in nodes if node.voter and node.state != "removed"]
            return cls(frozenset(names), frozenset())
        return cls(frozenset(newest.get("voters")), frozenset(newest.get("voters_outgoing") or ()))

    @property
    def everyone(self) -> frozenset[str]:
        """The voters of both sets."""
        return self.incoming | self.outgoing

    def decisive(self, names: Collection[str]) -> frozenset[str]:
        """Return the set of voters in which these nodes are furthest from a safe majority."""
        sets = [self.incoming, self.outgoing] if self.outgoing else [self.incoming]
        return min(sets, key=lambda voters: _spare(voters, names))

    def spare(self, names: Collection[str]) -> int:
        """Return by how many these nodes exceed a majority; negative if they are none."""
        return _spare(self.decisive(names), names)

    def can_elect(self, reachable: Mapping[str, Collection[str]]) -> bool:
        """Return whether a voter reaches a majority. ``reachable``: whom each node reaches."""
        return any(self.spare(reachable[name]) >= 0 for name in self.everyone & reachable.keys())

    def may_fail(self, reachable: Mapping[str, Collection[str]]) -> int:
        """Return a number of nodes that may fail, whichever they are.

        After k failures a voter can still lead if k + 1 voters had k nodes to spare. That is exact
        for partitions; with some patterns of single cut links, one more node could fail.
        """
        spares = [self.spare(reachable[name]) for name in self.everyone & reachable.keys()]
        ranked = enumerate(sorted(spares, reverse=True))
        return max((count for count, spare in ranked if spare >= count), default=0)


def majority(voters: Collection[str]) -> int:
    """Return the size of a majority."""
    return len(voters) // 2 + 1


def _spare(voters: frozenset[str], names: Collection[str]) -> int:
    return len(voters.intersection(names)) - majority(voters)
