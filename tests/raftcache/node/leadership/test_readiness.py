"""Readiness of nodes, and detection of lag."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.membership.changes import members_fields
from raftcache.protocol.peer import PeerFrame
from raftcache.raft.messages import AppendEntries
from tests.support.simulated_nodes import elected, fill, lose, pause_disk, resume_disk


def has_caught_up(cluster: SimulatedCluster, name: str) -> bool:
    return cluster.process(name).server.readiness.has_caught_up


def lacks_what_it_heard_of(cluster: SimulatedCluster, name: str) -> bool:
    server = cluster.process(name).server
    return server.store.last_applied < (server.raft.state.leader_commit or 0)


def slow_members(cluster: SimulatedCluster, leader: str) -> list[str]:
    """Return the members that the leader reports as lagging."""
    members = members_fields(cluster.process(leader).server.raft)["members"]
    return [member["id"] for member in members if not member["caught_up"]]


@pytest.mark.slow
def test_nodes_stay_ready_under_load() -> None:
    cluster, leader, followers = elected()
    for name in cluster.names:
        cluster.run_until(lambda name=name: has_caught_up(cluster, name))
    cluster.run_until(lambda: slow_members(cluster, leader) == [])
    found_lacking = 0
    calls = [cluster.request(leader, "incr", key=b"n") for _ in range(4)]

    for _ in range(500):
        calls = [cluster.request(leader, "incr", key=b"n") if call.done else call for call in calls]
        cluster.run_ms(1)
        found_lacking += any(lacks_what_it_heard_of(cluster, name) for name in followers)
        assert all(has_caught_up(cluster, name) for name in cluster.names)
        assert slow_members(cluster, leader) == []

    assert found_lacking > 50, "otherwise this shows nothing"


def test_a_node_that_is_short_of_entries_for_an_election_timeout_is_behind() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.run_until(lambda: has_caught_up(cluster, follower))

    def is_entries(_source: str, target: str, frame: PeerFrame) -> bool:
        carries = any(isinstance(one, AppendEntries) and one.entries for one in frame.messages)
        return target == follower and carries

    lose(cluster, is_entries)
    assert cluster.ask(leader, "set", key=b"a", value=b"1")["ok"]
    cluster.run_until(lambda: lacks_what_it_heard_of(cluster, follower))
    timeout_ms = cluster.profile.election_ticks_max * cluster.profile.tick_ms
    cluster.run_until(lambda: not has_caught_up(cluster, follower), within_ms=timeout_ms)

    assert cluster.ask(follower, "status")["leader"]["id"] == leader
    assert cluster.ask(follower, "status")["caught_up"] is False
    cluster.run_ms(2_000)
    assert not has_caught_up(cluster, follower), "it has had nothing since"
    assert slow_members(cluster, leader) == [follower]

    cluster.network.blocks = None
    cluster.run_until(lambda: has_caught_up(cluster, follower))
    assert not lacks_what_it_heard_of(cluster, follower)
    cluster.run_until(lambda: slow_members(cluster, leader) == [])


def test_a_node_whose_last_round_took_too_long_has_not_caught_up() -> None:
    """Thesis §4.2.1."""
    cluster, leader, (follower, _) = elected()
    cluster.run_until(lambda: has_caught_up(cluster, follower))
    server = cluster.process(follower).server
    state, keeping_up = server.raft.state, server.readiness
    timeout_ticks = state.options.election_ticks_min
    assert cluster.ask(leader, "set", key=b"a", value=b"1")["ok"]
    cluster.run_until(cluster.is_settled)
    applied = server.store.last_applied

    # The follower only gets ticks now, and always has more entries to apply.
    state.leader_commit = applied + 1
    keeping_up.on_tick()
    for round_ticks, verdict in ((timeout_ticks - 1, True), (timeout_ticks, False)):
        for _ in range(round_ticks - 1):
            keeping_up.on_tick()
        applied += 1
        server.store.last_applied, state.leader_commit = applied, applied + 1
        keeping_up.on_tick()
        assert keeping_up.has_caught_up is verdict, round_ticks


def test_a_leader_is_ready_while_it_applies_entries_in_time() -> None:
    cluster, leader, _ = elected()
    cluster.run_until(lambda: has_caught_up(cluster, leader))
    cluster.run_ms(1_000)
    server = cluster.process(leader).server
    state = server.raft.state
    timeout_ms = cluster.profile.election_ticks_max * cluster.profile.tick_ms

    cluster.request(leader, "set", key=b"a", value=b"1")
    cluster.run_until(lambda: state.commit_index < state.log.last_index)
    state.apply_paused = True
    cluster.run_until(lambda: server.store.last_applied < state.commit_index)
    assert has_caught_up(cluster, leader)

    cluster.run_until(lambda: not has_caught_up(cluster, leader), within_ms=timeout_ms)
    assert cluster.leader() == leader

    state.apply_paused = False
    assert cluster.ask(leader, "set", key=b"a", value=b"2")["ok"]
    cluster.run_until(lambda: has_caught_up(cluster, leader))


@pytest.mark.slow
def test_restarted_nodes_are_not_ready_before_they_have_replayed_their_log() -> None:
    cluster, leader, _ = elected()
    fill(cluster, leader, 1)
    for name in cluster.names:
        cluster.run_until(lambda name=name: has_caught_up(cluster, name))
        assert cluster.ask(name, "snapshot", admin=True)["ok"]
    fill(cluster, leader, 80, size=1)
    last = cluster.process(leader).server.store.last_applied
    for name in cluster.names:
        cluster.kill(name)
    cluster.profile = msgspec.structs.replace(cluster.profile, turn_us=(5_000, 5_000))
    servers = [cluster.start(name).server for name in cluster.names]
    cluster.run_until(lambda: any(server.raft.is_leader for server in servers))
    for name in cluster.names:  # The leader's commit index stays at its snapshot.
        pause_disk(cluster, name)
    cluster.run_ms(50)
    for name in cluster.names:
        resume_disk(cluster, name)

    def are_all_ready() -> bool:
        ready = [server for server in servers if server.readiness.has_caught_up]
        assert all(server.store.last_applied >= last for server in ready)
        return ready == servers

    cluster.run_until(are_all_ready)
