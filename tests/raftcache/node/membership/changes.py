"""Helpers for the tests of membership changes."""

from typing import Any

from orchestrator.verification.simulation.cluster import (
    SimulatedCluster,
    let_join,
    new_host,
)
from orchestrator.verification.simulation.profile import CALM, Profile
from raftcache.raft.configuration import Configuration, Member
from tests.support.simulated_nodes import elected


def joinable(seed: int = 1, profile: Profile = CALM) -> tuple[SimulatedCluster, str, list[str]]:
    """Return a cluster with a leader, whose nodes ask to join when they have no state."""
    cluster, leader, others = elected(seed, profile)
    let_join(cluster)
    return cluster, leader, others


def administer(
    cluster: SimulatedCluster, node: str, op: str, *, within_ms: int = 10_000, **fields: Any
) -> dict[str, Any]:
    """Request a membership change, and wait for the reply."""
    return cluster.ask(node, op, admin=True, within_ms=within_ms, **fields)


def add(cluster: SimulatedCluster, asked: str) -> str:
    """Add a new host's node and start it; return its name before it has caught up."""
    member = new_host(cluster)
    reply = administer(cluster, asked, "member_change", add=[new_member(member)])
    assert reply["ok"], reply
    cluster.start(member.node_id)
    return member.node_id


def endpoints(member: Member) -> dict[str, Any]:
    """Return where a member listens, as an operation names it."""
    return {"peer": member.peer_endpoint, "client": member.client_endpoint}


def new_member(member: Member) -> dict[str, Any]:
    """Return a member as an item of ``add``."""
    return {"id": member.node_id, **endpoints(member)}


def configuration(cluster: SimulatedCluster, node: str) -> Configuration:
    return cluster.process(node).server.raft.state.configuration


def voters(cluster: SimulatedCluster) -> list[str]:
    """Return the voters by the leader's configuration: those of both halves of a joint one."""
    leader = cluster.leader()
    assert leader is not None
    found = configuration(cluster, leader)
    return sorted({*found.voters, *found.voters_outgoing})


def is_quiet(cluster: SimulatedCluster) -> bool:
    """Return whether there is a leader, and no change is planned or in progress."""
    leader = cluster.leader()
    if leader is None:
        return False
    raft = cluster.process(leader).server.raft
    planned = any(member.change for member in raft.state.configuration.members)
    return not planned and not raft.change_in_progress


def settle(cluster: SimulatedCluster, *, within_ms: int = 10_000) -> list[str]:
    """Let time pass until no change is planned or under way; return the voters."""
    cluster.run_until(lambda: is_quiet(cluster), within_ms=within_ms)
    return voters(cluster)
