"""Holds back the requests to a restored cluster until a second node votes.

The node that restores a snapshot creates the cluster alone. It is then a majority by itself, so an
acknowledged write would be lost with that node. Reads wait too, as in any time without a majority.
"""

from raftcache.node.context import NodeContext


def awaits_second_voter(node: NodeContext) -> bool:
    """Return whether the node has been the only voter since a restore, and expects other nodes."""
    configuration = node.raft.state.configuration
    has_admitted_nodes = configuration.highest_incarnation() > 1  # Each gets a new incarnation.
    expects_nodes = not has_admitted_nodes or any(member.change for member in configuration.members)
    node.restores_with_peers &= len(configuration.voters) <= 1 and expects_nodes
    return node.restores_with_peers
