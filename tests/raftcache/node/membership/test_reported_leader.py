"""What a node knows about its leader and its peers follows each change of the configuration."""

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.cluster import new_host
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.verdict.liveness import check_ready
from raftcache.node.context import NodeContext
from raftcache.protocol.join import JoinRequest
from raftcache.raft.configuration import encode_configuration
from raftcache.raft.messages import AppendEntries
from raftcache.raft.types import Entry, EntryKind
from tests.support.simulated_nodes import SNAPPY, fill

from .changes import add, administer, configuration, joinable, settle


def return_to_an_unknown_leader(profile):
    """Start a node that was down while its leader joined; return the cluster and both nodes."""
    cluster, leader, (absent, _) = joinable(profile=profile)
    cluster.kill(absent)
    added = add(cluster, leader)
    settle(cluster)
    assert administer(cluster, leader, "leader_transfer", to=added)["ok"]
    fill(cluster, added, 30)
    cluster.start(absent)
    assert cluster.elect() == added
    return cluster, absent, added


@pytest.mark.parametrize("profile", [CALM, SNAPPY], ids=["log", "snapshot"])
def test_a_node_reports_a_leader_that_joined_while_it_was_down(profile):
    cluster, absent, added = return_to_an_unknown_leader(profile)

    status = cluster.ask(absent, "status")

    assert bool(cluster.published[absent, "snapshot_installed"]) is (profile is SNAPPY)
    assert status["leader"] == {"id": added, "client": cluster.hosts[added].member.client_endpoint}
    assert status["caught_up"]


@pytest.mark.slow
def test_the_simulator_notices_a_node_that_never_becomes_ready(monkeypatch):
    monkeypatch.setattr(NodeContext, "invalidate_header", lambda _: None)
    cluster, absent, _ = return_to_an_unknown_leader(CALM)

    with pytest.raises(AssertionError, match=f"{absent} reports the leader None"):
        check_ready(cluster)


def test_all_nodes_report_the_new_endpoint_of_their_leader():
    cluster, leader, _ = joinable()
    server = cluster.process(leader).server
    present = configuration(cluster, leader)
    moved = replace(present.member(server.server_id), client_endpoint="tcp://127.0.0.1:7778")

    endpoints = (moved.peer_endpoint, moved.client_endpoint)
    server.membership.on_moved(JoinRequest(server.info.cluster_id, leader, 1, "", *endpoints))

    cluster.run_until(lambda: moved in configuration(cluster, leader).members)
    assert cluster.elect() == leader
    for name in cluster.names:
        assert cluster.ask(name, "status")["leader"]["client"] == moved.client_endpoint


def test_a_node_connects_to_the_members_of_a_configuration_that_overwrites_another():
    cluster, leader, (follower, _) = joinable()
    server = cluster.process(follower).server
    present = configuration(cluster, follower)
    index, term = server.raft.state.log.last_index, server.raft.current_term

    for later_term in (term + 1, term + 2):
        member = new_host(cluster)
        changed = replace(present, learners=(member.server_id,), members=(*present.members, member))
        data = encode_configuration(changed)
        entry = Entry(index=index + 1, term=later_term, kind=EntryKind.CONFIGURATION, data=data)
        sender = f"{leader}#1"
        server.raft.step(
            AppendEntries(sender, server.server_id, later_term, index, term, [entry], index)
        )

        assert member.server_id in server.peers.endpoints()
