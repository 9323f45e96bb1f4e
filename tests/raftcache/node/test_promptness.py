"""While clients write, a node runs few timers, and still does everything at its tick."""

from collections import Counter
from itertools import count

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache.node.scheduler import CHECK_MS, LOG_TIMERS, TIMERS, Task
from raftcache.raft.messages import ReadIndex
from raftcache.raft.types import Role
from tests.support.simulated_nodes import count_tasks, keep_copies, pause_disk, ready

QUICK = msgspec.structs.replace(CALM, delay_us=(50, 200), disk_us=(200, 400), detect=1_000)
TICK_MS = QUICK.tick_ms
HEARTBEAT_MS = QUICK.heartbeat_ticks * TICK_MS
TRANSIT_MS = 3
"""For the messages and the sync of one request."""

pytestmark = pytest.mark.slow


class Load:
    """A cluster whose leader gets a write at regular intervals."""

    def __init__(self, seed: int, interval_ms: int) -> None:
        self.cluster, self.leader, self.followers = ready(seed, QUICK)
        self.interval_ms = interval_ms
        self.fields = {"value": "v", "ttl_ms": 60_000}
        self._clock = count()
        self.cluster.run_ms(500)
        self.run_ms(60 + 13 * seed)

    def run_ms(self, duration_ms: int) -> None:
        for _ in range(duration_ms):
            if next(self._clock) % self.interval_ms == 0:
                self.cluster.request(self.leader, "set", key="load", **self.fields)
            self.cluster.run_ms(1)

    def ms_until(self, condition) -> int:
        for waited_ms in range(2_000):
            if condition():
                return waited_ms
            self.run_ms(1)
        pytest.fail("it has not happened")

    def server(self, name: str):
        return self.cluster.process(name).server

    def node(self, role: str) -> str:
        """Return the leader, the follower in the fast quorum, or the slower follower."""
        quorum = self.server(self.leader).raft.state.fast_quorum
        self.ms_until(lambda: quorum.peers is not None and quorum.ticks < QUICK.heartbeat_ticks)
        slow, fast = sorted(self.followers, key=lambda n: self.server(n).server_id in quorum.peers)
        return {"leader": self.leader, "fast": fast, "slow": slow}[role]

    def ms_until_reply(self, name: str, op: str, **fields) -> tuple[int, str]:
        call = self.cluster.request(name, op, **fields)
        return self.ms_until(lambda: call.done), call.outcome


@pytest.fixture(params=[(1, 4), (2, 20)], ids=["busy", "light"])
def load(request) -> Load:
    return Load(*request.param)


each_role = pytest.mark.parametrize("role", ["leader", "fast", "slow"])


@pytest.mark.parametrize("ttl_ms", [1, 60_000])
def test_small_writes_leave_the_housekeeping_to_the_periodic_check(load, ttl_ms) -> None:
    load.fields["ttl_ms"] = ttl_ms
    leader, *followers = (count_tasks(load.cluster, n) for n in (load.leader, *load.followers))

    load.run_ms(CHECK_MS)

    assert max(leader[task] for task in TIMERS - {Task.TICK, Task.CLOCK}) <= 2
    assert max(tasks[task] for tasks in followers for task in TIMERS) <= 3


@each_role
def test_a_short_command_that_stores_much_makes_the_housekeeping_due(role) -> None:
    load = Load(1, 4)
    name = load.node(role)
    assert load.cluster.ask(load.leader, "set", key="large", value=bytes(200_000))["ok"]
    tasks = count_tasks(load.cluster, name)
    load.run_ms(HEARTBEAT_MS)

    for number in range(3):
        before = Counter(tasks)
        assert load.cluster.ask(load.leader, "copy", key="large", target=f"copy-{number}")["ok"]
        load.run_ms(3 * TICK_MS)
        assert (tasks - before).keys() >= set(LOG_TIMERS)


def test_a_follower_stands_for_election_at_its_timeout(load) -> None:
    states = [load.server(name).raft.state for name in load.followers]
    timeout_ms = min(state.election_timeout_ticks for state in states) * TICK_MS
    load.cluster.pause(load.leader)

    waited_ms = load.ms_until(lambda: any(state.role is not Role.FOLLOWER for state in states))

    assert timeout_ms - load.interval_ms - 2 * TICK_MS <= waited_ms <= timeout_ms + 1


def test_a_killed_leader_is_replaced_without_an_election_timeout(load) -> None:
    rafts = [load.server(name).raft for name in load.followers]
    load.cluster.kill(load.leader)

    assert load.ms_until(lambda: any(raft.is_leader for raft in rafts)) <= HEARTBEAT_MS


def test_a_silent_fast_follower_delays_a_write_by_two_ticks(load) -> None:
    load.cluster.pause(load.node("fast"))

    waited_ms, outcome = load.ms_until_reply(load.leader, "set", key="a", value="v")

    assert outcome == "ok"
    assert waited_ms <= 2 * TICK_MS + TRANSIT_MS


def test_a_key_expires_at_its_deadline_after_the_last_write(load) -> None:
    store = load.server(load.leader).store
    assert load.cluster.ask(load.leader, "set", key="a", value="v", ttl_ms=25)["ok"]

    waited_ms = load.cluster.run_until(lambda: store.find(b"a") is None)

    assert 25 - TRANSIT_MS <= waited_ms <= 25 + 2 * TICK_MS + TRANSIT_MS


@each_role
@pytest.mark.parametrize(("op", "fields"), [("get", {}), ("set", {"value": "v"})])
def test_requests_time_out_at_their_deadlines_in_any_order(load, role, op, fields) -> None:
    name = load.node(role)
    for other in set(load.cluster.names) - {name}:
        load.cluster.pause(other)
    later = load.cluster.request(name, op, key="a", timeout_ms=85, **fields)

    waited_ms, outcome = load.ms_until_reply(name, op, key="a", timeout_ms=25, **fields)

    assert 25 <= waited_ms <= 25 + TICK_MS + 1
    assert 85 <= waited_ms + load.ms_until(lambda: later.done) <= 85 + TICK_MS + 1
    assert outcome == later.outcome == "timeout/unknown"


@each_role
def test_a_watch_without_events_ends_at_its_deadline(load, role) -> None:
    waited_ms, outcome = load.ms_until_reply(load.node(role), "watch", key="a", wait_ms=35)

    assert outcome == "ok"
    assert 35 <= waited_ms <= 35 + TICK_MS + 1


@each_role
def test_a_hung_disk_is_noticed_an_election_timeout_after_the_next_entry(load, role) -> None:
    name = load.node(role)
    state = load.server(name).raft.state
    load.ms_until(lambda: state.persisted_index == state.log.last_index)
    pause_disk(load.cluster, name)
    load.ms_until(lambda: state.persisted_index < state.log.last_index)

    waited_ms = load.ms_until(lambda: state.is_disk_stuck)

    assert abs(waited_ms - QUICK.election_ticks_max * TICK_MS) <= TICK_MS + 1


@each_role
def test_a_watch_gets_its_event_with_the_next_tick_or_the_next_write(load, role) -> None:
    name = load.node(role)
    watch = load.cluster.request(name, "watch", key="a", wait_ms=1_000)
    load.run_ms(TICK_MS)
    load.ms_until_reply(load.leader, "set", key="a", value="v")

    waited_ms = load.ms_until(lambda: watch.done)

    assert waited_ms <= {"leader": 0, "fast": load.interval_ms, "slow": TICK_MS}[role] + 1


def test_the_slower_follower_has_a_write_for_local_reads_after_a_tick(load) -> None:
    store = load.server(load.node("slow")).store
    load.ms_until_reply(load.leader, "set", key="a", value="v")

    assert load.ms_until(lambda: store.find(b"a")) <= TICK_MS + 1


@each_role
def test_a_read_waits_for_no_tick(load, role) -> None:
    name = load.node(role)
    load.ms_until_reply(load.leader, "set", key="a", value="v")

    waited_ms, outcome = load.ms_until_reply(name, "get", key="a")

    assert outcome == "ok"
    assert waited_ms <= TRANSIT_MS


def test_a_lost_request_for_a_read_index_is_repeated_after_a_heartbeat_interval(load) -> None:
    name = load.node("slow")
    lost = keep_copies(
        load.cluster,
        lambda _, __, frame: not lost and ReadIndex in map(type, frame.messages),
        lost=True,
    )

    waited_ms, outcome = load.ms_until_reply(name, "get", key="a")

    assert outcome == "ok"
    assert HEARTBEAT_MS - TICK_MS <= waited_ms <= HEARTBEAT_MS + TRANSIT_MS


def test_a_transfer_to_the_slower_follower_waits_for_no_heartbeat(load) -> None:
    name = load.node("slow")
    leader = load.server(load.leader).raft.state
    load.ms_until(lambda: leader.heartbeat_ticks == 0)
    load.cluster.ask(load.leader, "set", key="a", value="v")
    load.cluster.run_ms(2 * TICK_MS)

    load.cluster.request(load.leader, "leader_transfer", admin=True, to=name)

    assert load.ms_until(lambda: load.server(name).raft.is_leader) <= 2 * TRANSIT_MS
