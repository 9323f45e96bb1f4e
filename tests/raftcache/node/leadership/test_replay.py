"""A node with a long replay leaves the leadership to a node that can answer."""

import pytest

from raftcache.node.leadership.replay import REPLAY_TIMEOUTS, ReplayWatch
from raftcache.raft.core import Raft
from tests.support.simulated_nodes import elected, fill, pause_disk, ready


def state_of(cluster, name):
    return cluster.process(name).server.raft.state


def run_timeouts(cluster, count):
    cluster.run_ms(count * cluster.profile.election_ticks_max * cluster.profile.tick_ms)


def stop_applying(cluster, leader, names):
    for name in names:
        state_of(cluster, name).apply_paused = True
    fill(cluster, leader, 1)
    cluster.run_until(lambda: all(state_of(cluster, name).is_replaying for name in names))
    run_timeouts(cluster, 1)


@pytest.mark.parametrize("replaying", [0, 1])
def test_a_failover_does_not_wait_for_a_replay(replaying):
    cluster, leader, followers = elected()
    state_of(cluster, followers[replaying]).apply_paused = True
    fill(cluster, leader, 1)
    run_timeouts(cluster, 1)
    other = followers[1 - replaying]

    cluster.kill(leader)

    cluster.run_until(lambda: cluster.leader() == other, within_ms=5_000)
    assert cluster.ask(other, "set", key=b"a", value=b"1")["ok"]


def test_while_all_nodes_replay_the_leader_stays_until_another_node_is_done():
    cluster, first, followers = elected()
    stop_applying(cluster, first, followers)
    cluster.kill(first)
    cluster.run_until(lambda: cluster.leader() in followers)
    leader = cluster.leader()
    term = state_of(cluster, leader).current_term

    run_timeouts(cluster, 10)
    assert state_of(cluster, leader).current_term == term

    cluster.start(first)
    cluster.run_until(lambda: cluster.leader() == first)


def test_a_leader_that_falls_behind_within_its_term_stays():
    cluster, leader, _ = elected()
    fill(cluster, leader, 1)
    state_of(cluster, leader).apply_paused = True
    cluster.request(leader, "set", key=b"a", value=b"1")

    run_timeouts(cluster, 10)

    assert cluster.leader() == leader


@pytest.mark.parametrize("replaying", [0, 1])
def test_a_transfer_avoids_a_node_until_its_replay_ends(replaying):
    cluster, leader, followers = elected()
    behind, other = followers[replaying], followers[1 - replaying]
    stop_applying(cluster, leader, [behind])

    assert cluster.ask(leader, "leader_transfer", admin=True)["to"] == other

    state_of(cluster, behind).apply_paused = False
    cluster.run_until(lambda: not state_of(cluster, behind).is_replaying)


def test_a_leader_with_a_slow_disk_waits_for_a_successor_without_a_replay():
    cluster, leader, followers = elected()
    stop_applying(cluster, leader, followers)
    pause_disk(cluster, leader)
    cluster.request(leader, "set", key=b"a", value=b"1")

    run_timeouts(cluster, 3)
    assert cluster.leader() == leader

    state_of(cluster, followers[0]).apply_paused = False
    cluster.run_until(lambda: cluster.leader() == followers[0])


def test_a_long_turn_counts_with_its_duration():
    cluster, leader, (follower, _) = elected()
    stop_applying(cluster, leader, [follower])
    server = cluster.process(follower).server
    watch = ReplayWatch(server)
    limit_ms = REPLAY_TIMEOUTS * cluster.profile.election_ticks_max * cluster.profile.tick_ms

    for turn_ms, is_replaying in (0, False), (limit_ms - 1, False), (1, True):
        server.now_ms += turn_ms
        watch.on_tick()
        assert server.raft.state.is_replaying is is_replaying


@pytest.mark.parametrize("dead_count", [0, 1])
def test_a_session_survives_a_start_with_a_long_replay(monkeypatch, dead_count):
    cluster, leader, followers = elected()
    session = cluster.ask(leader, "session_open", ttl_ms=3_000)["session"]
    names = [leader, *followers]
    for name in names:
        cluster.kill(name)

    with monkeypatch.context() as replay:
        replay.setattr(Raft, "_take_committed", lambda _: ())
        replay.setattr(Raft, "has_unapplied", False)
        for name in names[dead_count:]:
            cluster.start(name)
        cluster.run_ms(10_000)
        assert state_of(cluster, cluster.leader()).is_replaying
        assert cluster.ask(cluster.leader(), "status")["requests_wait_for"] == "replay"

    leader = cluster.elect()
    assert cluster.ask(leader, "session_keepalive", session=session)["ok"]
    cluster.run_ms(3_500)
    assert not cluster.ask(leader, "session_keepalive", session=session)["ok"]


def test_the_leader_reports_that_requests_wait_while_it_removes_expired_keys():
    cluster, leader, followers = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1", ttl_ms=60_000)
    cluster.run_ms(100)

    def reasons():
        servers = [cluster.process(name).server for name in (leader, *followers)]
        return [server.status()["requests_wait_for"] for server in servers]

    cluster.sleep(3_600_000)
    cluster.run_until(lambda: reasons() == ["expiry", None, None])

    assert not cluster.ask(leader, "get", key=b"a")["found"]
    assert reasons() == [None] * 3
