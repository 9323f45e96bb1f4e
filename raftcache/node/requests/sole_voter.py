"""Keeps a restored cluster from serving requests while its data is on a single node.

The node that restores a snapshot creates the cluster alone, and the other nodes join it. Until one
of them votes, that node is a majority by itself, and an acknowledged write would be lost with it.
"""

from ...raft.configuration import Configuration


def awaits_second_voter(configuration: Configuration) -> bool:
    """Return whether there is one voter, and the other nodes are joining or have yet to ask.

    That is not the case if they have been removed.
    """
    if len(configuration.voters) > 1:
        return False
    has_admitted_nodes = configuration.highest_incarnation() > 1  # Each gets a new incarnation.
    return not has_admitted_nodes or any(member.change for member in configuration.members)
