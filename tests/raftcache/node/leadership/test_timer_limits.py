"""The node's timers at their exact limits, around a Raft core without a network or a disk."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftcache.alarms import SNAPSHOT_STALLED
from raftcache.node.context import NodeContext
from raftcache.node.leadership.busy_heartbeats import BUSY_MS_MAX, BusyHeartbeats
from raftcache.node.leadership.disk_health import BYTES_PER_TIMEOUT, NOTICE_MS, PATIENCE, DiskWatch
from raftcache.node.leadership.raft_timers import RaftTimers
from raftcache.node.leadership.readiness import ReadinessTracker
from raftcache.node.maintenance.cluster_clock import ClusterTime
from raftcache.node.scheduler import Scheduler, Task
from raftcache.raft.types import RaftOptions, Role
from raftcache.store.model.commands import COMMAND_VERSION
from tests.raftcache.raft.builders import append, core, leader, success, turn

TICK_MS = 10
HEARTBEAT, SHORTEST, LONGEST = 4, 9, 13
OPTIONS = RaftOptions(
    heartbeat_ticks=HEARTBEAT, election_ticks_min=SHORTEST, election_ticks_max=LONGEST
)


def node_with(raft):
    node = Mock(raft=raft, scheduler=Scheduler(TICK_MS), tick_ms=TICK_MS, now_ms=0)
    node.scheduler.next_tick_ms = TICK_MS
    node.has_lost_files = False
    node.storage = SimpleNamespace(has_room=True, ms_since_sync=float("inf"))
    node.store = SimpleNamespace(last_applied=2, time_ms=0, command_version=COMMAND_VERSION)
    node.hears_majority = partial(NodeContext.hears_majority, node)
    return node


def following(options=OPTIONS, learners=()):
    raft = core(options=options, learners=learners)
    turn(raft, append(term=1, terms=(1, 1), commit=2))
    return node_with(raft)


def leading():
    raft = leader(1, term=1, options=OPTIONS)
    turn(raft, *(success(peer, term=2, match_index=2) for peer in ("n2", "n3")))
    raft.state.last_applied = 2
    return node_with(raft)


def silence_followers(node, ticks):
    for progress in node.raft.state.progress.values():
        progress.ticks_since_contact = ticks


def sleep_ticks(node, **facts):
    """Return for how long a node sleeps after a tick, with these facts in Raft's state."""
    timers = RaftTimers(node, Mock(), Mock())
    timers.on_tick()
    node.scheduler.ready.clear()
    for name, value in facts.items():
        setattr(node.raft.state, name, value)
    timers.schedule()
    return node.scheduler.due_ms / TICK_MS


@pytest.mark.parametrize(
    ("make", "facts", "ticks"),
    [
        (following, {"election_ticks": 0}, HEARTBEAT + 1),
        (following, {"election_ticks": 2, "deferred_ticks": 1}, HEARTBEAT - 1),
        (following, {"election_ticks": 1, "deferred_ticks": 2}, HEARTBEAT - 1),
        (following, {"election_ticks": SHORTEST}, 1),
        (following, {"leader_id": None}, 1),
        (following, {"read_requests": Mock(sent=True)}, 1),
        (following, {"role": Role.PRE_CANDIDATE}, 1),
        (leading, {"heartbeat_ticks": 0}, HEARTBEAT),
        (leading, {"heartbeat_ticks": 1}, HEARTBEAT - 1),
        (leading, {"transfer_target": "n2"}, 1),
        (leading, {"read_under_way": (1, 2, [])}, 1),
        (leading, {"persisted_index": 1}, 1),
    ],
)
def test_a_node_sleeps_until_the_first_tick_that_can_have_an_effect(make, facts, ticks):
    assert sleep_ticks(make(), **facts) == ticks


def test_a_follower_wakes_before_an_election_timeout_of_two_heartbeats():
    node = following(RaftOptions(heartbeat_ticks=1, election_ticks_min=2))

    assert sleep_ticks(node, election_ticks=0) == 1


def test_a_leader_takes_the_tick_after_it_has_applied_a_write():
    node = leading()
    node.raft.state.last_applied = 1

    assert sleep_ticks(node, last_applied=2) == 1


@pytest.mark.parametrize(("silence", "ticks"), [(HEARTBEAT - 1, HEARTBEAT), (HEARTBEAT, 1)])
def test_a_leader_stays_awake_if_a_heartbeat_is_not_answered(silence, ticks):
    node = leading()
    silence_followers(node, silence - 1)

    assert sleep_ticks(node, heartbeat_ticks=0) == ticks


def runs_all_timers(node, timers):
    node.scheduler.ready.clear()
    timers.on_tick()
    return Task.MEMBERS in node.scheduler.ready


@pytest.mark.parametrize("change", [None, "election", "learner", "snapshot"])
def test_all_timers_run_at_each_tick_while_the_cluster_changes(change):
    node = following(learners=("n4",) if change == "learner" else ())
    if change == "election":
        node.raft.state.leader_id = None
    elif change == "snapshot":
        node = leading()
        node.raft.state.progress["n2"].needs_snapshot = True

    assert runs_all_timers(node, RaftTimers(node, Mock(), Mock())) == bool(change)


def test_all_timers_see_that_a_configuration_is_committed():
    node = following()
    state, timers = node.raft.state, RaftTimers(node, Mock(), Mock())
    state.configurations.append((3, state.configuration))

    assert [runs_all_timers(node, timers) for _ in range(2)] == [True, True]
    state.commit_index = 3
    assert [runs_all_timers(node, timers) for _ in range(2)] == [True, False]


@pytest.mark.parametrize(("now_ms", "ticks", "slept"), [(20, 2, [2]), (49, 3, [3]), (50, 3, [])])
def test_a_sleep_advances_the_cluster_time_but_a_pause_does_not(now_ms, ticks, slept):
    node, sleeps = following(), []
    node.scheduler.wake_at(Task.TICK, 40)
    node.scheduler.begin_turn(now_ms)

    RaftTimers(node, Mock(on_slept=sleeps.append), Mock()).on_ticks_passed()

    assert (node.raft.state.election_ticks, sleeps) == (ticks, slept)


@pytest.mark.parametrize(
    ("silence", "passed_ms", "advanced_ms"),
    [(SHORTEST - 1, 7, 7), (SHORTEST, 7, 0), (0, 5_000, SHORTEST * TICK_MS)],
)
def test_the_cluster_time_needs_a_majority_and_does_not_jump(silence, passed_ms, advanced_ms):
    node = leading()
    real = Mock(origin_ms=0, stopped_ms=0, since_boot_ms=lambda: 0)
    time = ClusterTime(node, iter([0, passed_ms * 1_000]).__next__, real)
    time.advance()
    silence_followers(node, silence)

    time.on_tick()

    assert time.advance() == advanced_ms


@pytest.mark.parametrize(
    "sends_at_ms",
    [{9: False, 10: True, 49: False, 50: True}, {BUSY_MS_MAX: True}, {BUSY_MS_MAX + 1: False}],
)
def test_busy_heartbeats_begin_after_a_tick_and_end_at_their_limit(sends_at_ms):
    heartbeats = BusyHeartbeats(leading(), (ms * 1_000 for ms in sends_at_ms).__next__)

    assert {ms: bool(heartbeats.take_due()) for ms in sends_at_ms} == sends_at_ms


@pytest.mark.parametrize("ticks", [SHORTEST - 1, SHORTEST])
def test_a_node_is_behind_after_the_shortest_election_timeout(ticks):
    node = following()
    readiness = ReadinessTracker(node)
    assert readiness.has_caught_up
    node.raft.state.leader_commit = 3
    readiness.on_tick()

    readiness.on_tick(ticks)

    assert readiness.has_caught_up == (ticks < SHORTEST)


def ticks_until(watch, condition):
    for count in range(1, 2 * PATIENCE * LONGEST):
        watch.on_tick()
        if condition():
            return count
    return None


@pytest.mark.parametrize(("size", "timeouts"), [(BYTES_PER_TIMEOUT - 1, 1), (BYTES_PER_TIMEOUT, 2)])
def test_when_a_disk_begins_and_ceases_to_count_as_slow(size, timeouts):
    node, driver = leading(), SimpleNamespace(write_ticks=timeouts * LONGEST - 1)
    watch = DiskWatch(node, driver)
    node.raft.propose(bytes(size))
    watch.on_tick()
    assert not watch.is_slow

    driver.write_ticks += 1
    watch.on_tick()
    assert watch.is_slow

    driver.write_ticks = 0
    assert ticks_until(watch, lambda: node.raft.state.fit_to_lead) == PATIENCE * LONGEST


def test_a_leader_without_room_waits_before_each_transfer():
    node = leading()
    state, watch = node.raft.state, DiskWatch(node, SimpleNamespace(write_ticks=0))
    state.room_bytes = 0

    for _ in range(2):
        assert ticks_until(watch, lambda: state.transfer_target) == PATIENCE * LONGEST
        state.transfer_target = None
    assert watch.alarms() == [SNAPSHOT_STALLED]


@pytest.mark.parametrize("shared_ms", [0, 10 * NOTICE_MS])
def test_a_full_leader_hands_over_when_it_has_been_the_only_one_for_a_fixed_time(shared_ms):
    """Followers on the same disk may be the last to see it fill, or the first to see it emptied."""
    node = leading()
    state, watch = node.raft.state, DiskWatch(node, SimpleNamespace(write_ticks=0))
    state.is_disk_short = True

    def ticks_until_transfer(now_ms, *, are_followers_full=False):
        node.now_ms = now_ms
        state.transfer_target = None
        for progress in state.progress.values():
            progress.is_disk_short = are_followers_full
        return ticks_until(watch, lambda: state.transfer_target)

    assert ticks_until_transfer(0) is None
    assert ticks_until_transfer(shared_ms, are_followers_full=True) is None
    assert ticks_until_transfer(shared_ms) is None
    assert ticks_until_transfer(shared_ms + NOTICE_MS - 1) is None
    assert ticks_until_transfer(shared_ms + NOTICE_MS) == 2 * HEARTBEAT
    assert ticks_until_transfer(shared_ms + NOTICE_MS) == PATIENCE * LONGEST
    assert watch.alarms() == []


def test_a_node_that_was_full_long_before_its_election_hands_over_at_once():
    node = following()
    watch = DiskWatch(node, SimpleNamespace(write_ticks=0))
    node.raft.state.is_disk_short = True
    watch.on_tick()
    node.now_ms = NOTICE_MS
    for _ in range(2 * HEARTBEAT):
        watch.on_tick()

    node.raft = leading().raft
    node.raft.state.is_disk_short = True

    assert ticks_until(watch, lambda: node.raft.state.transfer_target) == 1


@pytest.mark.parametrize(("full", "successor"), [("n3", "n2"), ("n2 n3", None), ("n1 n2 n3", "n3")])
def test_a_slow_leader_with_space_does_not_hand_over_to_a_full_node(full, successor):
    """That node would refuse new data, and soon hand the leadership back."""
    node = leading()
    driver = SimpleNamespace(write_ticks=LONGEST, age_ms=lambda _: 0)
    state, watch = node.raft.state, DiskWatch(node, driver)
    state.persisted_index -= 1
    for name, known in {"n1": state, **state.progress}.items():
        known.is_disk_short = name in full

    watch.on_tick()

    assert state.transfer_target == successor
