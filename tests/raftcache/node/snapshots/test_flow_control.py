"""The log grows no faster than snapshots shorten it, so disk and memory have a bound."""

from itertools import count

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile
from raftcache.node.requests import proposal_queue
from raftcache.node.snapshots import download, flow_control, take
from raftcache.raft.messages import AppendEntries
from raftcache.store.collections.actions import Pop, Push
from tests.support.simulated_links import limit_bandwidth
from tests.support.simulated_nodes import alarms, commit_index, configure, elected, keep_copies

pytestmark = pytest.mark.slow

KIB = 1024
VALUE = bytes(4 * KIB)
KEYS = 40
SMALL = Profile(
    cache_bytes=256 * KIB,
    history_bytes=16 * KIB,
    value_bytes_max=5 * KIB,
    request_bytes=8 * KIB,
    snapshot_log_bytes=32 * KIB,
    segment_bytes=16 * KIB,
    append_bytes=8 * KIB,
    slice_bytes=1024,
    pace_bytes=1,
    applied_bytes=8 * KIB,
    tail_bytes=4 * KIB,
    job_us=(2_000, 4_000),
)
"""Clients can write many times faster than the throttle allows a snapshot to advance."""
ALONE = msgspec.structs.replace(SMALL, nodes=1)


class Writer:
    """Overwrites the same keys from several connections, and records the peaks of the nodes."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.sizing = cluster.running[0].server.snapshots.sizing
        self.disk_peak = self.memory_peak = 0
        self.key_count = KEYS
        self._numbers = count()

    def write(self, rounds: int, **fields) -> set[str]:
        """Write four values at a time; return the outcomes."""
        outcomes = set()
        for _ in range(rounds):
            leader = self.cluster.leader() or self.cluster.elect()
            keys = [b"%d" % (next(self._numbers) % self.key_count) for _ in range(4)]
            calls = [
                self.cluster.request(leader, "set", key=key, value=VALUE, **fields) for key in keys
            ]
            self.cluster.run_until(lambda calls=calls: self._measure(calls))
            outcomes |= {call.outcome for call in calls}
        return outcomes

    def _measure(self, calls) -> bool:
        for process in self.cluster.running:
            used_bytes = self.cluster.hosts[process.name].disk.used_bytes
            self.disk_peak = max(self.disk_peak, used_bytes)
            self.memory_peak = max(self.memory_peak, process.server.raft.state.log.data_bytes)
        return all(call.done for call in calls)


def started(profile=SMALL, capacity_bytes=None, seed=1):
    cluster, leader, followers = elected(seed, profile, capacity_bytes=capacity_bytes)
    cluster.run_ms(3_000)  # until the history has the size of the settings
    return Writer(cluster), cluster, leader, followers


@pytest.mark.parametrize(("kept", "nodes"), [(1, 1), (2, 3), (5, 1)])
def test_writers_are_slowed_so_that_the_disk_stays_within_its_bound(kept, nodes) -> None:
    writer, *_ = started(msgspec.structs.replace(SMALL, snapshots_kept=kept, nodes=nodes))

    assert writer.write(80) == {"ok"}
    assert writer.sizing.disk_bytes // 2 < writer.disk_peak <= writer.sizing.disk_bytes
    assert writer.memory_peak <= writer.sizing.log_bytes


def test_small_writes_count_with_the_sectors_that_they_take_on_disk() -> None:
    profile = msgspec.structs.replace(ALONE, cache_bytes=64 * KIB, snapshot_log_bytes=128 * KIB)
    writer, cluster, leader, _ = started(profile)

    for _ in range(900):
        assert cluster.ask(leader, "incr", key=b"n")["ok"]
        assert cluster.hosts[leader].disk.used_bytes <= writer.sizing.disk_bytes


def test_busy_backlog_beside_a_full_cache_does_not_make_writes_wait_for_a_snapshot() -> None:
    profile = msgspec.structs.replace(ALONE, cache_bytes=1_024 * KIB, eviction="allkeys-lru")
    writer, cluster, leader, _ = started(profile)
    configure(cluster, leader, never_evict=("redis/15/",), max_job_percent=50)
    process = cluster.process(leader)

    def change_backlog(action):
        return cluster.ask(leader, "collection", key=b"redis/15/jobs", type="list", action=action)

    while change_backlog(Push([bytes(500)] * 8))["ok"]:
        pass
    for number in range(200):
        assert cluster.ask(leader, "set", key=b"redis/0/%d" % number, value=VALUE)["ok"]
    assert process.server.store.key_count < 150
    assert cluster.ask(leader, "snapshot", admin=True, timeout_ms=60_000, within_ms=60_000)["ok"]
    assert change_backlog(Pop(20))["ok"]
    process.worker.paused = True
    taking = cluster.request(leader, "snapshot", admin=True, timeout_ms=60_000)

    for _ in range(40):
        assert change_backlog(Pop(1))["ok"]
        assert change_backlog(Push([b"job"]))["ok"]
        assert cluster.ask(leader, "set", key=b"redis/0/page", value=b"1")["ok"]

    assert not taking.done
    process.worker.resume()
    assert writer.write(40) == {"ok"}
    assert writer.disk_peak <= writer.sizing.disk_bytes
    assert writer.memory_peak <= writer.sizing.log_bytes


def test_leader_keeps_a_bounded_log_for_a_follower_that_is_down() -> None:
    profile = msgspec.structs.replace(SMALL, snapshot_log_bytes=256 * KIB)
    writer, cluster, _, (_, away) = started(profile)
    cluster.kill(away)

    for _ in range(25):  # The log is cut once per tick, so each tick gets at most 16 values.
        writer.write(4)
        cluster.run_ms(profile.tick_ms)

    held_bytes = writer.sizing.log_bytes // 2
    assert held_bytes // 2 < writer.memory_peak <= held_bytes + 16 * len(VALUE)


def filled(nodes=3):
    """Start a cluster whose cache is full, and much larger than its other bounds."""
    sizes = {"cache_bytes": 1_024 * KIB, "slice_bytes": 16 * KIB, "chunk_bytes": 4 * KIB}
    profile = msgspec.structs.replace(SMALL, nodes=nodes, eviction="allkeys-lru", **sizes)
    writer, cluster, leader, followers = started(profile)
    writer.key_count = 10**9
    writer.write(64)
    return writer, cluster, leader, followers


def test_log_for_a_follower_and_former_values_take_a_fifth_of_a_full_cache() -> None:
    writer, cluster, leader, (_, away) = filled()
    server = cluster.process(leader).server
    cluster.kill(away)
    cluster.run_ms(1_500)  # until it counts as gone: a transfer would keep more
    sizes = []

    for _ in range(60):
        writer.write(1)
        taking = server.snapshots.snapshots.taking
        former_bytes = taking.run.records.pre_image_bytes if taking else 0
        sizes.append(server.raft.state.log.data_bytes + former_bytes)

    cache_bytes = writer.sizing.cache_bytes
    assert cache_bytes // 10 < max(sizes) <= cache_bytes // 5 + 8 * len(VALUE)


def test_writes_wait_for_a_snapshot_whose_former_values_take_a_fifth_of_a_full_cache() -> None:
    writer, cluster, leader, _ = filled(nodes=1)
    process = cluster.process(leader)
    assert cluster.ask(leader, "snapshot", admin=True, timeout_ms=60_000, within_ms=60_000)["ok"]
    writer.write(1)
    process.worker.paused = True
    cluster.request(leader, "snapshot", admin=True, timeout_ms=60_000)

    while writer.write(1, timeout_ms=200) == {"ok"}:
        pass

    former_bytes = process.server.snapshots.snapshots.taking.run.records.pre_image_bytes
    assert 0 < former_bytes <= writer.sizing.cache_bytes // 10
    process.worker.resume()
    writer.write(1)
    assert writer.write(5) == {"ok"}


def test_follower_that_was_briefly_away_from_a_full_cache_needs_no_snapshot() -> None:
    writer, cluster, leader, (_, away) = filled()
    assert cluster.ask(leader, "snapshot", admin=True, timeout_ms=60_000, within_ms=60_000)["ok"]
    installed = cluster.published[away, "snapshot_installed"]
    cluster.kill(away)
    for _ in range(5):
        writer.write(1)
        cluster.run_ms(1_000)

    cluster.start(away)
    cluster.run_until(lambda: commit_index(cluster, away) >= commit_index(cluster, leader))

    assert cluster.published[away, "snapshot_installed"] == installed


def test_follower_that_loads_a_snapshot_slowly_needs_no_second_snapshot() -> None:
    writer, cluster, leader, (_, away) = filled()
    cluster.kill(away)
    writer.write(20)
    cluster.start(away)
    process = cluster.process(away)
    state = process.server.raft.state
    cluster.run_until(lambda: state.apply_paused, within_ms=60_000)
    process.worker.paused = True

    assert writer.write(30) == {"ok"}

    process.worker.resume()
    committed = commit_index(cluster, leader)
    cluster.run_until(lambda: process.server.store.last_applied >= committed, within_ms=60_000)
    assert cluster.published[away, "snapshot_installed"] == 1


def test_writes_make_a_node_check_its_memory(monkeypatch) -> None:
    writer, cluster, leader, _ = started(ALONE)
    limits = []
    monkeypatch.setattr(take, "MEMORY_CHECK_BYTES", 8 * len(VALUE))
    snapshots = cluster.process(leader).server.snapshots.snapshots
    snapshots._setup = msgspec.structs.replace(snapshots._setup, release_memory=limits.append)

    writer.write(4)
    cluster.run_ms(500)

    assert set(limits) - {0} == {writer.sizing.release_bytes(has_disk=True)}


def test_follower_whose_snapshot_hangs_stops_its_log_and_not_the_cluster() -> None:
    writer, cluster, leader, (_, slow) = started()
    cluster.process(slow).worker.paused = True
    writer.write(40)
    sent = keep_copies(
        cluster,
        lambda _, target, frame: (
            target == slow
            and any(type(one) is AppendEntries and one.entries for one in frame.messages)
        ),
    )

    assert writer.write(60) == {"ok"}
    assert sent == []
    assert writer.disk_peak <= writer.sizing.disk_bytes
    cluster.process(slow).worker.resume()
    cluster.run_until(lambda: commit_index(cluster, slow) >= commit_index(cluster, leader))


def test_leader_whose_snapshot_hangs_raises_an_alarm_and_transfers_the_leadership() -> None:
    writer, cluster, leader, followers = started()
    cluster.process(leader).worker.paused = True

    while (outcomes := writer.write(1, timeout_ms=500)) == {"ok"}:
        pass
    assert outcomes - {"ok"} == {"overloaded/no"}
    assert cluster.ask(leader, "get", key=b"0")["value"] == VALUE
    cluster.run_until(lambda: cluster.leader() in followers)

    assert writer.write(5) == {"ok"}
    assert writer.disk_peak <= writer.sizing.disk_bytes


def test_writes_continue_after_the_snapshots_of_all_nodes_have_hung() -> None:
    writer, cluster, _, _ = started()
    for process in cluster.running:
        process.worker.paused = True
    while not any(process.server.disk.alarms() for process in cluster.running):
        writer.write(1, timeout_ms=500)
        assert cluster.scheduler.now_ms < 30_000, "a node raises an alarm"

    for process in cluster.running:
        process.worker.resume()

    writer.write(1)

    assert writer.write(30) == {"ok"}
    assert [alarms(cluster, name) for name in cluster.names] == [[], [], []]


@pytest.mark.parametrize("seed", [1, 2, 3, 4])
def test_follower_catches_up_with_one_snapshot_while_clients_write(monkeypatch, seed) -> None:
    monkeypatch.setattr(flow_control, "WRITE_BYTES_PER_MS", 5)
    monkeypatch.setattr(flow_control, "FOLLOWER_BYTES_PER_MS_MIN", 20)
    monkeypatch.setattr(flow_control, "TRIAL_MS", 3_000)
    writer, cluster, leader, (_, away) = started(seed=seed)
    cluster.kill(away)
    writer.write(60)

    def catches_up_during_writes() -> bool:
        committed = commit_index(cluster, leader)
        assert writer.write(1) == {"ok"}
        return cluster.process(away).server.store.last_applied >= committed

    cluster.start(away)

    assert any(catches_up_during_writes() for _ in range(60))
    assert cluster.published[away, "snapshot_installed"] == 1


@pytest.mark.parametrize(
    ("nodes", "cache_kib", "request_kib"),
    [(5, 400, 6), (3, 160, 12)],
    ids=["two followers", "large values"],
)
def test_log_of_a_full_cache_outlasts_the_transfers(
    monkeypatch, nodes, cache_kib, request_kib
) -> None:
    monkeypatch.setattr(flow_control, "WRITE_BYTES_PER_MS", 1)
    monkeypatch.setattr(flow_control, "FOLLOWER_BYTES_PER_MS_MIN", 1)
    sizes = {"cache_bytes": cache_kib * KIB, "request_bytes": request_kib * KIB}
    sizes |= {"chunk_bytes": KIB, "applied_bytes": len(VALUE)}
    profile = msgspec.structs.replace(SMALL, nodes=nodes, eviction="allkeys-lru", **sizes)
    cluster, leader, followers = elected(1, profile)
    writer = Writer(cluster)
    writer.key_count = 10**9
    away = followers[: nodes // 2]
    for name in away:
        cluster.kill(name)
    writer.write(cache_kib // 16 + 2)
    transfers = cluster.published[leader, "snapshot_sending"] + len(away)

    for name in away:
        cluster.start(name)
    while not all(cluster.published[name, "snapshot_installed"] for name in away):
        assert writer.write(1, timeout_ms=60_000) == {"ok"}
        assert cluster.published[leader, "snapshot_sending"] <= transfers
    committed = commit_index(cluster, leader)
    cluster.run_until(lambda: all(commit_index(cluster, name) >= committed for name in away))

    assert cluster.published[leader, "snapshot_sending"] == transfers


def with_returning_follower(monkeypatch):
    """Return a writer, its cluster, and a follower that is down and needs a snapshot."""
    monkeypatch.setattr(flow_control, "WRITE_BYTES_PER_MS", 1)
    monkeypatch.setattr(flow_control, "FOLLOWER_BYTES_PER_MS_MIN", 40)
    writer, cluster, _, (_, away) = started()
    cluster.kill(away)
    cluster.run_ms(1_500)
    writer.write(60)
    return writer, cluster, away


@pytest.mark.parametrize("bytes_per_ms", [1, 10, 35])
def test_follower_on_a_thin_link_does_not_stall_writes(monkeypatch, bytes_per_ms) -> None:
    writer, cluster, away = with_returning_follower(monkeypatch)
    limit_bandwidth(cluster, bytes_per_ms, only_to=away)
    cluster.start(away)
    end_ms = cluster.scheduler.now_ms + 3_000

    while (began_ms := cluster.scheduler.now_ms) < end_ms:
        assert writer.write(1) == {"ok"}
        assert cluster.scheduler.now_ms - began_ms < 1_000
        cluster.run_ms(30)

    assert cluster.published[cluster.leader(), "snapshot_sending"]


def test_follower_that_starts_slowly_catches_up_while_clients_write(monkeypatch) -> None:
    writer, cluster, away = with_returning_follower(monkeypatch)
    leader = cluster.leader()
    late_ms = cluster.scheduler.now_ms + 1_500
    keep_copies(
        cluster, lambda _, __, frame: frame.chunks and cluster.scheduler.now_ms < late_ms, lost=True
    )
    cluster.start(away)

    while commit_index(cluster, away) < commit_index(cluster, leader) - 8:
        assert writer.write(1, timeout_ms=60_000) == {"ok"}
        assert cluster.published[away, "snapshot_installed"] < 5


def test_follower_that_hangs_after_a_fast_start_slows_writes_only_once(monkeypatch) -> None:
    monkeypatch.setattr(flow_control, "TRIAL_MS", 3_000)
    writer, cluster, away = with_returning_follower(monkeypatch)
    keep_copies(
        cluster, lambda _, __, frame: any(c.offset > 100 * KIB for c in frame.chunks), lost=True
    )
    cluster.start(away)
    durations = []

    for _ in range(2):
        began_ms = cluster.scheduler.now_ms
        assert writer.write(20, timeout_ms=60_000) == {"ok"}
        durations.append(cluster.scheduler.now_ms - began_ms)

    assert durations[1] < durations[0] // 2


def test_volume_below_the_bound_is_enough_if_two_snapshots_fit() -> None:
    writer, *_ = started(ALONE, capacity_bytes=560 * KIB)

    assert writer.sizing.disk_bytes > 1_000 * KIB
    assert writer.write(100) == {"ok"}


def test_volume_too_small_for_the_data_refuses_more_and_accepts_deletes() -> None:
    writer, cluster, leader, _ = started(capacity_bytes=300 * KIB)

    assert writer.write(30) - {"no_leader/no"} == {"ok", "no_space/no"}
    leader = cluster.elect()
    assert alarms(cluster, leader) == ["no_space"]
    assert cluster.ask(leader, "delete_range", prefix=b"")["ok"]
    cluster.run_ms(1_000)

    assert alarms(cluster, leader) == []
    assert writer.write(2) == {"ok"}


def test_node_whose_disk_is_filled_by_others_frees_old_files_and_continues() -> None:
    writer, cluster, _, _ = started(msgspec.structs.replace(SMALL, snapshots_kept=3))
    writer.write(100)
    cluster.run_ms(10_000)
    for host in cluster.hosts.values():
        assert len(host.snapshots()) > 1
        host.disk.capacity_bytes = host.disk.used_bytes

    cluster.run_ms(2_000)

    for _ in range(60):  # Failed writes take long, so the first of them ends the test.
        assert writer.write(1) == {"ok"}


def test_older_snapshot_is_not_removed_for_space_if_the_newest_is_damaged() -> None:
    writer, cluster, leader, _ = started(ALONE)
    writer.write(30)
    cluster.run_ms(10_000)
    host = cluster.hosts[leader]
    assert len(host.snapshots()) == 2
    older = min(host.snapshots())
    host.damage_snapshot(cluster.random)

    host.disk.capacity_bytes = host.disk.used_bytes
    cluster.run_ms(2_000)

    assert older in host.snapshots()


def test_session_survives_while_the_log_has_no_room_for_its_renewal() -> None:
    writer, cluster, leader, _ = started(ALONE)
    session = cluster.ask(leader, "session_open", ttl_ms=3_000)["session"]
    cluster.process(leader).worker.paused = True
    while writer.write(1, timeout_ms=200) == {"ok"}:
        pass

    cluster.run_ms(6_000)
    cluster.process(leader).worker.resume()

    assert cluster.ask(leader, "session_keepalive", session=session)["ok"]


def send_backlog(cluster, leader):
    return [
        cluster.request(leader, "set", key=b"%d" % (number % KEYS), value=VALUE, timeout_ms=60_000)
        for number in range(950)
    ]


@pytest.mark.parametrize("dead_count", [0, 1])
def test_a_session_survives_while_followers_slow_the_writes_down(monkeypatch, dead_count) -> None:
    monkeypatch.setattr(proposal_queue, "AHEAD_BYTES_MIN", len(VALUE))
    writer, cluster, leader, followers = started()
    for name in followers[:dead_count]:
        cluster.kill(name)
    workers = [cluster.process(name).worker for name in followers[dead_count:]]
    writer.write(20)
    session = cluster.ask(leader, "session_open", ttl_ms=1_000)["session"]
    backlog = send_backlog(cluster, leader)

    def run_with_slow_snapshots():
        for worker in workers:
            worker.paused = True
        cluster.run_ms(90)
        for worker in workers:
            worker.resume()
        cluster.run_ms(10)

    for _ in range(6):
        for _ in range(3):
            run_with_slow_snapshots()
        renewal = cluster.request(leader, "session_keepalive", session=session, timeout_ms=60_000)
        while not renewal.done:
            run_with_slow_snapshots()
        assert renewal.outcome == "ok"

    assert not all(call.done for call in backlog)
    cluster.run_until(lambda: all(call.done for call in backlog))
    assert {call.outcome for call in backlog} == {"ok"}


@pytest.mark.parametrize("nodes", [1, 3])
def test_sessions_are_opened_and_renewed_ahead_of_writes_that_wait_for_room(nodes) -> None:
    """Writes still commit slowly, so the clock of the cluster runs, and sessions can expire."""
    writer, cluster, leader, _ = started(msgspec.structs.replace(SMALL, nodes=nodes))
    writer.write(20)
    session = cluster.ask(leader, "session_open", ttl_ms=1_000)["session"]
    backlog = send_backlog(cluster, leader)

    for _ in range(5):
        cluster.run_ms(240)
        assert cluster.ask(leader, "session_keepalive", session=session, timeout_ms=60_000)["ok"]

    assert cluster.ask(leader, "session_open", ttl_ms=1_000)["ok"]
    assert {call.outcome for call in backlog if call.done} == {"ok"}
    assert not all(call.done for call in backlog)


def test_completed_download_does_not_hold_up_writes_that_need_its_space() -> None:
    profile = msgspec.structs.replace(ALONE, snapshots_kept=1, cache_bytes=184 * KIB)
    writer, cluster, leader, _ = started(profile)
    writer.write(30)
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    part = cluster.ask(leader, "snapshot_read", admin=True)

    assert writer.write(60, timeout_ms=1_000) == {"ok"}

    assert not cluster.ask(leader, "snapshot_read", admin=True, index=part["index"])["ok"]


def test_log_gets_the_space_of_a_download_only_after_its_file_is_closed() -> None:
    sizes = {"snapshots_kept": 1, "cache_bytes": 184 * KIB, "pace_bytes": 4_096 * KIB}
    writer, cluster, leader, _ = started(msgspec.structs.replace(ALONE, **sizes))
    writer.write(15)
    assert cluster.ask(leader, "snapshot_read", admin=True)["ok"]

    assert writer.write(30) == {"ok"}

    assert writer.disk_peak <= writer.sizing.disk_bytes


def test_incoming_snapshot_waits_for_the_space_of_a_download(monkeypatch) -> None:
    monkeypatch.setattr(download, "PART_BYTES", KIB)
    profile = msgspec.structs.replace(SMALL, snapshots_kept=1, cache_bytes=184 * KIB)
    writer, cluster, _, (_, away) = started(profile)
    writer.write(30)
    assert cluster.ask(away, "snapshot", admin=True)["ok"]
    assert cluster.ask(away, "snapshot_read", admin=True)["ok"]
    writer.write(1)
    assert cluster.ask(away, "snapshot", admin=True)["ok"]
    keep_copies(cluster, lambda _, target, __: target == away, lost=True)
    writer.write(40)

    keep_copies(cluster, lambda *_: False)

    def is_installed() -> bool:
        assert cluster.hosts[away].disk.used_bytes <= writer.sizing.disk_bytes
        return cluster.published[away, "snapshot_installed"] > 0

    cluster.run_until(is_installed, within_ms=20_000)


def test_leader_without_room_for_a_snapshot_transfers_to_a_node_that_has_some() -> None:
    writer, cluster, leader, (short, spacious) = started(
        msgspec.structs.replace(SMALL, snapshot_log_bytes=512 * KIB)
    )
    writer.write(8)
    for name in (leader, short):
        disk = cluster.hosts[name].disk
        disk.capacity_bytes = disk.used_bytes + 40 * KIB

    cluster.run_until(lambda: cluster.leader() == spacious)

    assert writer.write(1) == {"ok"}


@pytest.mark.parametrize("delay_ms", [0, 20])
def test_retransmissions_that_wait_for_room_stay_out_of_the_log(monkeypatch, delay_ms) -> None:
    monkeypatch.setattr(proposal_queue, "AHEAD_BYTES_MIN", len(VALUE))
    writer, cluster, leader, followers = started()
    session = cluster.ask(leader, "session_open", ttl_ms=60_000)["session"]
    workers = [cluster.process(name).worker for name in followers]
    for worker in workers:
        worker.paused = True
    while writer.write(1, timeout_ms=200) == {"ok"}:
        pass
    monkeypatch.setattr(proposal_queue, "quorum_room_bytes", lambda _: 0)
    log = cluster.process(leader).server.raft.state.log
    last_index = log.last_index

    calls = []
    for _ in range(4):
        fields = {"session": session, "seq": 1, "timeout_ms": 60_000}
        calls.append(cluster.request(leader, "set", key=b"0", value=VALUE, **fields))
        cluster.run_ms(delay_ms)
    for worker in workers:
        worker.resume()
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}
    assert log.last_index == last_index + 1


def test_a_write_barrier_waits_only_for_the_backlog_of_its_database() -> None:
    writer, cluster, leader, _ = started(ALONE)
    writer.write(20)
    requests = cluster.process(leader).server.router
    earlier = [cluster.request(leader, "set", key=b"redis/0/a", value=VALUE) for _ in range(60)]
    cluster.run_ms(5)
    unrelated = send_backlog(cluster, leader)
    barrier = cluster.request(leader, "redis_hold", hold=1, hold_ms=100, databases=[0])
    cluster.run_until(lambda: requests.barriers.current is not None)
    assert requests.barriers.delays(requests.writes.queued[0])

    cluster.run_until(lambda: barrier.done)

    assert barrier.outcome == "ok"
    assert not any(map(requests.barriers.delays, requests.writes.queued))
    assert not all(call.done for call in unrelated)
    cluster.run_until(lambda: all(call.done for call in earlier))
    assert {call.outcome for call in earlier} == {"ok"}


@pytest.mark.parametrize("dies_early", [True, False])
def test_a_session_survives_while_one_follower_is_down_and_the_other_has_no_room(dies_early):
    """The last room that the dead follower has reported must not keep the clock running."""
    sizes = {"snapshot_log_bytes": 512 * KIB, "pace_bytes": 128 * KIB, "slice_bytes": 32 * KIB}
    writer, cluster, leader, (dead, slow) = started(msgspec.structs.replace(SMALL, **sizes))
    if dies_early:
        cluster.kill(dead)
    cluster.process(slow).worker.paused = True
    progress = cluster.process(leader).server.raft.state.progress
    session = cluster.ask(leader, "session_open", ttl_ms=3_000)["session"]
    while all(follower.room_bytes > 0 for follower in progress.values()):
        cluster.ask(leader, "session_keepalive", session=session, timeout_ms=200)
        writer.write(1, timeout_ms=200)
    cluster.run_ms(50)
    if not dies_early:
        cluster.kill(dead)
    for _ in range(2 * proposal_queue.AHEAD_BYTES_MIN // len(VALUE)):
        cluster.request(leader, "set", key=b"0", value=VALUE, timeout_ms=60_000)
    cluster.run_ms(500)

    renewal = cluster.request(leader, "session_keepalive", session=session, timeout_ms=60_000)
    cluster.run_ms(5_000)
    assert not renewal.done
    cluster.process(slow).worker.resume()
    cluster.run_until(lambda: renewal.done)

    assert renewal.outcome == "ok"
