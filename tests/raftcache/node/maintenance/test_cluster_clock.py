"""Cluster time: keys never expire early, and expire at the same index on all nodes."""

from random import Random

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM
from raftcache.common.formats.job_keys import JOBS, encode_state, job_key
from raftcache.node.maintenance.cluster_clock import ClusterTime
from raftcache.storage.clock_file import CLOCK_NAME
from raftcache.store.machine import EXPIRED_MAX
from tests.support.effort import thinned
from tests.support.simulated_nodes import isolate, open_session, ready


def put(cluster: SimulatedCluster, node: str, key: bytes, ttl_ms: int) -> None:
    reply = cluster.ask(node, "set", key=key, value=b"x", ttl_ms=ttl_ms)
    assert reply["ok"], reply


def is_there(cluster: SimulatedCluster, node: str, key: bytes) -> bool:
    found = cluster.ask(node, "get", key=key)["found"]
    assert isinstance(found, bool)
    return found


def time_of(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.maintenance.time.now_ms


def test_key_expires_without_client_writes() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 500)
    begun_ms = cluster.scheduler.now_ms

    cluster.run_ms(450)
    assert is_there(cluster, others[0], b"a")
    cluster.run_until(lambda: cluster.process(others[0]).server.store.key_count == 0)

    # The entry was made a little before its answer; and then one tick, one round, two disks.
    assert 490 <= cluster.scheduler.now_ms - begun_ms <= 600
    cluster.run_until(cluster.is_settled)
    assert set(cluster.digests().values()) == {cluster.process(leader).server.store.digest()}


@pytest.mark.parametrize(("idle_ms", "most_ms"), [(4_500, 2_600), (7_500, 0)])
@pytest.mark.parametrize("restart", [False, True], ids=["failover", "restart"])
def test_delay_of_a_job_does_not_begin_again_with_a_new_leader(restart, idle_ms, most_ms) -> None:
    cluster, leader, others = ready()
    state = encode_state(0, time_of(cluster, leader) + 6_000)
    assert cluster.ask(leader, "set", key=job_key(b"queue/q/", JOBS, 1), value=state)["ok"]
    cluster.run_ms(idle_ms)

    for name in [leader, *others] if restart else [leader]:
        cluster.kill(name)
    cluster.run_ms(1)
    for name in others if restart else []:
        cluster.start(name)
    leader = cluster.elect()

    assert cluster.ask(leader, "next_job", prefix=b"queue/q/")["wait_ms"] <= most_ms
    cluster.run_ms(most_ms + 1_500)
    store = cluster.process(leader).server.store
    applied = store.last_applied
    cluster.run_ms(3_000)
    assert store.last_applied == applied


def test_every_node_reports_the_same_remaining_ttl() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 10_000)

    cluster.run_ms(3_000)

    for node in (leader, *others):
        left_ms = cluster.ask(node, "get", key=b"a", read="local")["ttl_ms"]
        assert 6_800 <= left_ms <= 7_100


@pytest.mark.slow
@pytest.mark.parametrize("knows_the_time", [True, False])
def test_all_nodes_show_the_time_of_the_new_leader_of_a_quiet_cluster(knows_the_time) -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 30_000)
    cluster.run_ms(15_000)
    for name in [] if knows_the_time else others:
        cluster.process(name).server.maintenance.time._heard_term = 0

    cluster.kill(leader)
    cluster.elect()
    cluster.run_ms(1_000)

    for node in others:
        left_ms = cluster.ask(node, "get", key=b"a", read="local")["ttl_ms"]
        assert 13_700 <= left_ms <= 14_500


def test_many_keys_expire_in_few_entries() -> None:
    cluster, leader, _ = ready()
    for part in range(3):
        ops = [
            {"op": "set", "key": b"%d-%d" % (part, n), "value": b"", "ttl_ms": 1_000}
            for n in range(900)
        ]
        assert cluster.ask(leader, "batch", ops=ops)["ok"]
    cluster.run_until(cluster.is_settled)
    store = cluster.process(leader).server.store
    before = store.last_applied

    cluster.run_until(lambda: store.key_count == 0)

    entries = store.last_applied - before
    assert 2_700 // EXPIRED_MAX < entries <= 8


@pytest.mark.slow
def test_overdue_keys_expire_without_waiting_for_ticks() -> None:
    cluster, leader, _ = ready(profile=msgspec.structs.replace(CALM, tick_ms=200))
    server = cluster.process(leader).server
    for part in range(12):
        ttl_ms = 60_000 - server.maintenance.time.now_ms
        ops = [
            {"op": "set", "key": b"%d-%d" % (part, n), "value": b"", "ttl_ms": ttl_ms}
            for n in range(EXPIRED_MAX)
        ]
        assert cluster.ask(leader, "batch", ops=ops)["ok"]
    term = server.raft.current_term
    cluster.run_ms(59_000 - server.maintenance.time.now_ms)
    cluster.run_until(lambda: server.store.key_count < 12 * EXPIRED_MAX)
    begun_ms = cluster.scheduler.now_ms

    cluster.run_until(lambda: server.store.key_count == 0)

    assert cluster.scheduler.now_ms - begun_ms < 4 * 200
    assert server.raft.current_term == term
    cluster.run_until(cluster.is_settled)
    assert len(set(cluster.digests().values())) == 1


def test_cluster_time_stops_without_a_leader() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 1_000)
    for name in others:
        cluster.kill(name)

    cluster.run_ms(5_000)
    cluster.up()
    leader = cluster.elect()

    assert is_there(cluster, leader, b"a")
    cluster.run_until(lambda: cluster.process(leader).server.store.key_count == 0)


def test_cluster_time_stops_on_an_isolated_leader() -> None:
    cluster, leader, _ = ready()
    cluster.run_ms(100)
    isolate(cluster, leader)
    cut_ms = time_of(cluster, leader)

    cluster.run_ms(2_000)

    assert time_of(cluster, leader) - cut_ms <= 10 * CALM.election_ticks_min + 20


def test_cluster_time_does_not_jump_after_a_leader_pause() -> None:
    cluster, leader, _ = ready(profile=msgspec.structs.replace(CALM, nodes=1))
    put(cluster, leader, b"a", 2_000)
    cluster.pause(leader)

    cluster.run_ms(59_000)
    cluster.resume(leader)

    assert is_there(cluster, leader, b"a")
    cluster.run_ms(1_700)
    assert is_there(cluster, leader, b"a")
    cluster.run_until(lambda: cluster.process(leader).server.store.key_count == 0)


def test_deposed_leader_expires_no_keys_when_it_resumes() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 1_000)
    cluster.pause(leader)
    cluster.run_until(lambda: any(cluster.process(n).server.raft.is_leader for n in others))
    assert cluster.ask(others[0], "expire", key=b"a", ttl_ms=60_000)["found"]

    cluster.run_ms(3_000)
    cluster.resume(leader)
    cluster.run_ms(1_000)

    assert is_there(cluster, leader, b"a")


def test_new_leader_continues_cluster_time_from_its_log() -> None:
    profile = msgspec.structs.replace(CALM, clock_rates=(500, 1_000, 2_000))
    cluster, leader, _ = ready(profile=profile)
    last_ms = 0
    for _ in range(4):
        assert cluster.ask(leader, "incr", key=b"n")["ok"]
        stamped_ms = cluster.process(leader).server.store.time_ms
        assert stamped_ms >= last_ms
        cluster.kill(leader)
        cluster.run_until(lambda: cluster.leader() is not None)
        leader = cluster.leader() or ""
        cluster.run_until(lambda: time_of(cluster, leader) >= stamped_ms)  # noqa: B023 - now
        last_ms = stamped_ms
        cluster.up()
        cluster.elect()


def test_a_restarted_leader_begins_with_the_last_stamp_of_its_log() -> None:
    cluster, leader, others = ready()
    cluster.run_ms(5_000)
    put(cluster, leader, b"a", 60_000)
    stamped_ms = cluster.process(leader).server.store.time_ms

    for name in (leader, *others):
        cluster.kill(name)
        host = cluster.hosts[name]
        host.disk.remove(f"{host.directory}/{CLOCK_NAME}")  # as in an earlier release
    cluster.run_ms(1)
    cluster.up()

    assert time_of(cluster, cluster.elect()) >= stamped_ms


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 3)))
def test_replicas_agree_on_expired_keys_despite_clock_drift(seed: int) -> None:
    profile = msgspec.structs.replace(CALM, clock_rates=(500, 1_000, 2_000))
    cluster, _, _ = ready(seed, profile)
    draw = Random(f"{seed}/keys")
    for round_number in range(30):
        node = draw.choice(cluster.names)
        ttl_ms = draw.randint(1, 300)
        cluster.ask(node, "set", key=b"%d" % draw.randrange(8), value=b"", ttl_ms=ttl_ms)
        if round_number % 10 == 9:
            leader = cluster.leader()
            if leader is not None:
                cluster.kill(leader)
                cluster.run_ms(400)
                cluster.up()
        cluster.run_ms(draw.randint(0, 120))
    cluster.elect()

    # At each index along the way the run's own checks have compared the digests.
    cluster.checks.check_all(cluster.running)
    assert len(set(cluster.digests().values())) == 1
    store = cluster.process(cluster.names[0]).server.store
    cluster.run_until(lambda: store.key_count == 0)


def test_a_stalled_turn_moves_time_by_one_election_timeout_at_most() -> None:
    cluster, leader, _ = ready()
    cluster.run_ms(100)
    server = cluster.process(leader).server
    time = ClusterTime(server, lambda: server.now_ms * 1_000, server.maintenance.real_time)
    server.now_ms = 1_000
    time.advance()
    time.on_tick()
    begun_ms = time.now_ms

    server.now_ms = 1_100
    time.advance()
    assert time.now_ms == begun_ms + 100
    server.now_ms = 9_000
    time.advance()
    assert time.now_ms == begun_ms + 100 + 10 * CALM.election_ticks_min


def pause_before_requests(cluster, name, pause_ms):
    """Pause a process once: after it has read its clock, and before it reads a request."""
    process = cluster.process(name)
    read_requests = process.requests

    def requests():
        for request in read_requests():
            vars(process).pop("requests", None)
            process.clock.set(jump_ms=pause_ms)
            yield request

    process.requests = requests


SET = {"op": "set", "key": b"a", "value": b"1"}
PAUSE_MS = 100
TTL_MS = 300
STARTS_OF_A_TTL = {
    "set": ({**SET}, {**SET, "ttl_ms": TTL_MS}),
    "incr": ({**SET, "key": b"b"}, {"op": "incr", "key": b"a", "ttl_ms": TTL_MS}),
    "expire": ({**SET}, {"op": "expire", "key": b"a", "ttl_ms": TTL_MS}),
    "set_deadline": ({**SET}, {"op": "set_deadline", "key": b"a", "ttl_ms": TTL_MS}),
    "txn": ({**SET}, {"op": "txn", "then": [{**SET, "ttl_ms": TTL_MS}]}),
    "sliding": ({**SET, "ttl_ms": TTL_MS, "sliding": True}, {"op": "get", "key": b"a"}),
}


def ms_until_empty(cluster, name):
    process = cluster.process(name)
    begun_ms = process.clock.now_ms()
    cluster.run_until(lambda: process.server.store.find(b"a") is None)
    return process.clock.now_ms() - begun_ms


@pytest.mark.parametrize("waited_ms", [0, TTL_MS // 2])
@pytest.mark.parametrize("name", STARTS_OF_A_TTL)
def test_a_pause_before_a_request_is_read_does_not_shorten_its_ttl(name, waited_ms):
    cluster, leader, _ = ready()
    before, request = STARTS_OF_A_TTL[name]
    assert cluster.ask(leader, **before)["ok"]
    cluster.run_ms(waited_ms)
    pause_before_requests(cluster, leader, PAUSE_MS)

    assert cluster.ask(leader, **request)["ok"]

    assert ms_until_empty(cluster, leader) > TTL_MS - 10  # The reply took a few.


def test_a_sliding_key_that_was_read_survives_a_pause_beyond_its_deadline():
    cluster, leader, _ = ready()
    before, request = STARTS_OF_A_TTL["sliding"]
    assert cluster.ask(leader, **before)["ok"]
    cluster.run_ms(TTL_MS - 20)
    pause_before_requests(cluster, leader, PAUSE_MS)

    assert cluster.ask(leader, **request, read="local")["found"]

    assert ms_until_empty(cluster, leader) > TTL_MS - 10


def test_a_pause_before_a_keepalive_is_read_does_not_shorten_the_session():
    cluster, leader, _ = ready()
    session = open_session(cluster, leader, TTL_MS)
    assert cluster.ask(leader, **SET, bind=True, session=session)["ok"]
    pause_before_requests(cluster, leader, PAUSE_MS)

    assert cluster.ask(leader, "session_keepalive", session=session)["ok"]

    assert ms_until_empty(cluster, leader) > TTL_MS - 10


def test_full_cluster_restart_deducts_its_duration() -> None:
    cluster, leader, _ = ready()
    put(cluster, leader, b"a", 35_000)
    cluster.run_ms(200)
    for name in cluster.names:
        cluster.kill(name)

    cluster.run_ms(30_000)
    cluster.up()
    leader = cluster.elect()

    left_ms = cluster.ask(leader, "get", key=b"a")["ttl_ms"]
    assert 4_000 <= left_ms <= 5_000
