"""An idle node sleeps through its ticks, and keeps all timeouts."""

from collections import Counter

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM
from raftcache.node.maintenance.state_check import CHECK_TICKS, GRID
from raftcache.node.membership.contacts import SEND_MS
from raftcache.node.scheduler import CHECK_MS, TIMERS, Task
from raftcache.raft.types import Role
from tests.support.simulated_nodes import (
    commit_index,
    count_tasks,
    elected,
    elections,
    fill,
    isolate,
    keep_copies,
)

SLEEPY = msgspec.structs.replace(CALM, delay_us=(50, 200))
TICK_MS = SLEEPY.tick_ms
HEARTBEAT_MS = SLEEPY.heartbeat_ticks * TICK_MS


def idle_cluster(seed=1, **fields) -> tuple[SimulatedCluster, str, list[str]]:
    cluster, leader, followers = elected(seed, msgspec.structs.replace(SLEEPY, **fields))
    cluster.run_ms(1_000 + 7 * seed)
    return cluster, leader, followers


def test_idle_nodes_wake_for_little_more_than_heartbeats() -> None:
    """Also with a key that expires later, and with a watch."""
    cluster, leader, followers = idle_cluster()
    assert cluster.ask(leader, "set", key="a", value="v", ttl_ms=60_000)["ok"]
    cluster.request(followers[0], "watch", key="b", wait_ms=10_000)
    cluster.run_ms(SEND_MS + 500)  # The followers learn of each other's versions.
    turns = Counter()
    cluster.watched["turn"] = [lambda process, _: turns.update([process.name])]
    tasks = [count_tasks(cluster, name) for name in cluster.names]

    cluster.run_ms(3_000)

    heartbeats = 3_000 // HEARTBEAT_MS
    for task in TIMERS - {Task.TICK, Task.CLOCK}:
        assert [counts[task] for counts in tasks] == [3_000 // CHECK_MS] * 3
    assert all(turns[name] <= 1.5 * heartbeats for name in followers)


def test_an_idle_leader_sends_heartbeats_at_the_same_interval() -> None:
    cluster, leader, followers = idle_cluster()
    route = (leader, followers[0])
    sent = keep_copies(cluster, lambda a, b, frame: (a, b) == route and frame.messages)
    before = elections(cluster)

    gaps = [cluster.run_until(lambda n=count: len(sent) > n) for count in range(40)]

    assert all(abs(gap - HEARTBEAT_MS) <= 2 for gap in gaps[1:])
    assert elections(cluster) == before


@pytest.mark.parametrize("seed", range(1, 8))
def test_an_idle_follower_stands_for_election_at_its_timeout(seed) -> None:
    cluster, leader, (follower, other) = idle_cluster(seed)
    cluster.pause(other)
    state = cluster.process(follower).server.raft.state
    sent = keep_copies(cluster, lambda source, target, _: (source, target) == (leader, follower))
    cluster.run_until(lambda: bool(sent))
    cluster.pause(leader)
    timeout_ms = state.election_timeout_ticks * TICK_MS

    waited_ms = cluster.run_until(lambda: state.role is not Role.FOLLOWER)

    assert timeout_ms - TICK_MS - 2 <= waited_ms <= timeout_ms + 2


def test_an_idle_leader_without_a_majority_steps_down_at_its_timeout() -> None:
    cluster, leader, _ = idle_cluster()
    raft, timeout_ms = cluster.process(leader).server.raft, SLEEPY.election_ticks_max * TICK_MS
    isolate(cluster, leader)

    assert timeout_ms - HEARTBEAT_MS <= cluster.run_until(lambda: not raft.is_leader) <= timeout_ms


@pytest.mark.parametrize("writes", [1, 2, 3])
def test_a_follower_that_hears_nothing_more_stores_deferred_entries_on_time(writes) -> None:
    """Each later entry restarts its election timer, but not the wait of the first entry."""
    cluster, leader, followers = idle_cluster()
    states = [cluster.process(name).server.raft.state for name in followers]
    for _ in range(100):
        cluster.request(leader, "set", key="a", value="v")
        cluster.run_ms(TICK_MS)
        state = max(states, key=lambda state: state.deferred_ticks)
        if state.deferred_ticks - state.election_ticks == writes:
            break
    else:
        pytest.fail("no follower defers its entries")
    cluster.pause(leader)
    left_ms = HEARTBEAT_MS - (state.deferred_ticks - 1) * TICK_MS

    assert cluster.run_until(lambda: state.deferred_response is None) <= left_ms


def wakes_at_every_tick(cluster, name) -> bool:
    tasks = count_tasks(cluster, name)
    cluster.run_ms(HEARTBEAT_MS)
    return tasks[Task.TICK] >= SLEEPY.heartbeat_ticks - 1


@pytest.mark.parametrize("asks_leader", [True, False])
def test_a_node_does_not_sleep_while_a_read_waits_for_other_nodes(asks_leader) -> None:
    cluster, leader, (follower, _) = idle_cluster()
    name = leader if asks_leader else follower
    assert not wakes_at_every_tick(cluster, name)
    isolate(cluster, name)

    cluster.request(name, "get", key="a")

    assert wakes_at_every_tick(cluster, name)


def test_a_pause_of_all_idle_nodes_starts_no_election() -> None:
    cluster, leader, followers = idle_cluster()
    before = elections(cluster)
    for name in cluster.names:
        cluster.pause(name)
    cluster.run_ms(5_000)

    for name in (*followers, leader):
        cluster.resume(name)
        cluster.run_ms(30)
    cluster.run_ms(1_000)

    assert (cluster.leader(), elections(cluster)) == (leader, before)


@pytest.mark.parametrize("after_ms", [700, 777, 890])
def test_keys_expire_and_watches_end_on_time_in_an_idle_cluster(after_ms) -> None:
    cluster, leader, followers = idle_cluster()
    store = cluster.process(leader).server.store
    assert cluster.ask(leader, "set", key="a", value="v", ttl_ms=after_ms)["ok"]
    assert abs(cluster.run_until(lambda: not store.key_count) - after_ms) <= 3 * TICK_MS

    watch = cluster.request(followers[0], "watch", key="b", wait_ms=after_ms)
    assert abs(cluster.run_until(lambda: watch.done) - after_ms) <= TICK_MS + 2


@pytest.mark.slow
def test_the_pause_between_two_comparisons_of_data_includes_idle_ticks() -> None:
    cluster, leader, _ = idle_cluster()
    for _ in range(2):
        written = commit_index(cluster, leader) + GRID
        fill(cluster, leader, GRID)
        cluster.run_ms(CHECK_TICKS * TICK_MS + CHECK_MS)
        assert commit_index(cluster, leader) == written + 1


def test_reads_run_no_timer_and_small_writes_only_those_of_raft_and_expiry() -> None:
    cluster, leader, _ = idle_cluster()
    for op, fields, expected in (
        ("get", {"read": "local"}, set()),
        ("set", {"value": "v"}, {Task.TICK, Task.CLOCK}),
    ):
        tasks = count_tasks(cluster, leader)

        for _ in range(20):
            cluster.request(leader, op, key="a", **fields)
            cluster.run_ms(TICK_MS)

        assert {task for task in TIMERS if tasks[task] > 10} == expected


@pytest.mark.parametrize("asks_leader", [True, False])
@pytest.mark.parametrize("after_ms", [500, 512, 524, 536, 548])
def test_a_local_read_in_an_idle_cluster_restarts_a_sliding_ttl_from_now(after_ms, asks_leader):
    cluster, leader, followers = idle_cluster()
    store = cluster.process(leader).server.store
    assert cluster.ask(leader, "set", key="a", value="v", ttl_ms=2_000, sliding=True)["ok"]
    deadline_ms = store.find(b"a").deadline_ms
    cluster.run_ms(after_ms)

    cluster.request(leader if asks_leader else followers[0], "get", key="a", read="local")
    cluster.run_until(lambda: store.find(b"a").deadline_ms != deadline_ms)

    assert store.find(b"a").deadline_ms - deadline_ms >= after_ms - TICK_MS
