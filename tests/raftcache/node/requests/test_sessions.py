"""Sessions in whole clusters: deduplication across failovers, and expiry."""

from random import Random
from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from tests.support.effort import thinned
from tests.support.simulated_nodes import (
    SNAPPY,
    ask_with_retries,
    base_index,
    counter,
    fill,
    open_session,
    ready,
)


def is_alive(cluster: SimulatedCluster, node: str, session: int) -> bool:
    """Return whether a session is alive, which also renews it."""
    reply = ask_with_retries(cluster, node, {"op": "session_keepalive", "session": session})
    assert reply["ok"] or (reply["error"], reply["applied"]) == ("session_expired", "unknown")
    return bool(reply["ok"])


def incr(session: int, seq: int, ack: int = 0, key: bytes = b"hits") -> dict[str, Any]:
    return {"op": "incr", "key": key, "session": session, "seq": seq, "ack": ack}


@pytest.mark.slow
def test_a_client_of_another_cluster_has_no_session_here() -> None:
    """The same nodes may belong to a new cluster while a client of the old one still runs."""
    before = [open_session(cluster, leader) for cluster, leader, _ in [ready(seed=1)] * 20]
    cluster, leader, others = ready(seed=2)
    opened = [open_session(cluster, others[0]) for _ in range(20)]

    replies = [ask_with_retries(cluster, leader, incr(session, 1)) for session in before]

    assert {reply.get("error") for reply in replies} == {"session_expired"}
    assert all(is_alive(cluster, leader, session) for session in opened)


def test_a_write_whose_answer_was_lost_is_done_once() -> None:
    cluster, leader, others = ready()
    session = open_session(cluster, others[0])
    call = cluster.request(leader, **incr(session, 1))
    follower = cluster.process(others[0]).server
    cluster.run_until(lambda: follower.raft.state.log.last_index > follower.store.last_applied)
    assert not call.done
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() is not None)

    replies = [cluster.ask(node, **incr(session, 1)) for node in (*others, *others)]

    assert [reply["value"] for reply in replies] == [1] * 4
    assert len({reply["mod_rev"] for reply in replies}) == 1
    assert counter(cluster, others[0]) == b"1"


@pytest.mark.parametrize("power", [False, True], ids=["killed", "without power"])
def test_answers_outlive_a_restart_of_all_nodes(*, power: bool) -> None:
    cluster, leader, _ = ready(profile=SNAPPY)
    session = open_session(cluster, leader)
    first = cluster.ask(leader, **incr(session, 1))
    refused: dict[str, Any] = {"op": "set", "key": b"hits", "value": b"x", "if_mod_rev": 0}
    numbered = {**refused, "session": session, "seq": 2, "ack": 0}
    assert cluster.ask(leader, **numbered)["error"] == "conflict"
    fill(cluster, leader, 40)
    cluster.run_until(
        lambda: all(base_index(cluster, name) > 10 for name in cluster.names), within_ms=20_000
    )
    for name in cluster.names:
        cluster.kill(name, power=power)

    cluster.up()
    leader = cluster.elect()

    assert cluster.ask(leader, **incr(session, 1))["mod_rev"] == first["mod_rev"]
    assert cluster.ask(leader, "delete", key=b"hits")["deleted"] == 1
    assert cluster.ask(leader, **numbered)["error"] == "conflict"
    assert counter(cluster, leader) is None


def test_a_node_that_was_sent_a_snapshot_answers_as_the_others() -> None:
    cluster, leader, (other, behind) = ready(profile=SNAPPY)
    session = open_session(cluster, leader)
    cluster.kill(behind)
    first = cluster.ask(leader, **incr(session, 1))
    fill(cluster, leader, 40)
    cluster.run_until(lambda: base_index(cluster, leader) > 10, within_ms=20_000)
    cluster.start(behind)
    cluster.run_until(cluster.is_settled, within_ms=30_000)
    assert cluster.published[behind, "snapshot_installed"]
    cluster.kill(other)
    assert cluster.ask(leader, "leader_transfer", admin=True, to=behind)["ok"]
    assert cluster.elect() == behind

    assert cluster.ask(behind, **incr(session, 1))["mod_rev"] == first["mod_rev"]
    assert counter(cluster, behind) == b"1"


def test_a_window_of_requests_is_answered_after_a_failover() -> None:
    cluster, leader, others = ready()
    session = open_session(cluster, leader)
    calls = [cluster.request(leader, **incr(session, seq)) for seq in range(1, 201)]
    cluster.run_until(lambda: sum(call.done for call in calls) > 0)
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() is not None)

    again = [cluster.request(others[seq % 2], **incr(session, seq)) for seq in range(1, 201)]
    cluster.run_until(lambda: all(call.done for call in again))

    assert sorted(call.reply["value"] for call in again) == list(range(1, 201))
    assert counter(cluster, others[0]) == b"200"
    for first, second in zip(calls, again, strict=True):
        if first.done and first.reply["ok"]:
            assert first.reply["mod_rev"] == second.reply["mod_rev"]


def test_session_expires_without_client_writes() -> None:
    cluster, leader, others = ready()
    begun_ms = cluster.scheduler.now_ms
    session = open_session(cluster, others[0], 500)
    cluster.run_ms(400)
    assert is_alive(cluster, others[1], session)
    kept_ms = cluster.scheduler.now_ms

    store = cluster.process(others[0]).server.store
    cluster.run_until(lambda: len(store.keyspace.sessions) == 0)

    assert kept_ms - begun_ms >= 400
    assert 480 <= cluster.scheduler.now_ms - kept_ms <= 620
    assert not is_alive(cluster, leader, session)
    cluster.run_until(cluster.is_settled)
    assert len(set(cluster.digests().values())) == 1


def test_a_session_that_is_kept_alive_outlives_a_paused_leader() -> None:
    cluster, leader, others = ready()
    session = open_session(cluster, leader, 1_000)
    cluster.pause(leader)
    cluster.run_until(lambda: any(cluster.process(n).server.raft.is_leader for n in others))
    for _ in range(8):
        assert is_alive(cluster, others[0], session)
        cluster.run_ms(500)

    cluster.resume(leader)
    cluster.run_ms(300)

    assert is_alive(cluster, leader, session)


@pytest.mark.slow
def test_new_leader_resets_sessions_to_their_full_ttl() -> None:
    cluster, leader, others = ready()
    session = open_session(cluster, leader, 2_000)
    cluster.run_ms(1_700)
    assert cluster.ask(leader, "incr", key=b"n")["ok"]  # The log has the cluster time.
    for name in others:
        cluster.kill(name)
    cluster.run_ms(5_000)
    cluster.up()
    leader = cluster.elect()

    cluster.run_ms(1_800)

    assert is_alive(cluster, leader, session)


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 3)))
def test_replicas_agree_on_expired_sessions_despite_clock_drift(seed: int) -> None:
    profile = msgspec.structs.replace(SNAPPY, clock_rates=(500, 1_000, 2_000))
    cluster, _, _ = ready(seed, profile)
    draw = Random(f"{seed}/sessions")
    sessions: list[int] = []
    for turn in range(40):
        node = draw.choice(cluster.names)
        if turn % 3 == 0:
            sessions.append(open_session(cluster, node, draw.randint(20, 400)))
        session = draw.choice(sessions)
        if draw.random() < 0.5:
            cluster.ask(node, "session_keepalive", session=session)
        else:
            cluster.ask(node, **incr(session, draw.randint(1, 5)))
        if turn % 10 == 9:
            leader = cluster.leader()
            if leader is not None:
                cluster.kill(leader)
                cluster.run_ms(400)
                cluster.up()
        cluster.run_ms(draw.randint(0, 80))
    cluster.elect()

    # At each index along the way the run's own checks have compared the digests.
    cluster.checks.check_all(cluster.running)
    store = cluster.process(cluster.names[0]).server.store
    cluster.run_until(lambda: len(store.keyspace.sessions) == 0)


def test_concurrent_keepalives_share_an_entry() -> None:
    cluster, leader, _ = ready()
    sessions = [open_session(cluster, leader) for _ in range(5)]
    before = cluster.process(leader).server.raft.state.log.last_index

    calls = [
        cluster.request(leader, "session_keepalive", session=session)
        for session in sessions
        for _ in range(40)
    ]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert all(call.reply["ok"] for call in calls)
    assert cluster.process(leader).server.raft.state.log.last_index - before <= 20


def test_status_reports_the_session_count() -> None:
    cluster, leader, others = ready()
    open_session(cluster, leader)
    session = open_session(cluster, others[0])
    cluster.run_until(cluster.is_settled)
    assert cluster.ask(others[1], "status")["sizes"]["sessions"] == 2

    reply = cluster.ask(others[1], "session_close", session=session)

    assert reply["ttl_ms"] == 0
    assert cluster.ask(leader, "status")["sizes"]["sessions"] == 1


@pytest.mark.parametrize("seed", range(1, 7))
def test_bound_key_is_deleted_with_its_session_despite_node_crashes(seed: int) -> None:
    cluster, leader, others = ready(seed)
    session = open_session(cluster, others[0], 300)
    for number in range(20):
        key = b"bound-%d" % number
        reply = ask_with_retries(
            cluster,
            others[0],
            {"op": "set", "key": key, "value": b"x", "bind": True, "session": session},
        )
        assert reply["ok"], reply
    store = cluster.process(others[0]).server.store
    server = cluster.process(leader).server
    moment_ms = server.store.next_deadline_ms - 3 + 3 * seed
    cluster.run_until(lambda: server.maintenance.time.now_ms >= moment_ms)
    cluster.kill(leader)

    cluster.run_until(lambda: cluster.leader() is not None)
    alone: set[tuple[int, int]] = set()
    while len(store.keyspace.sessions):
        alone.add((len(store.keyspace.sessions), store.key_count))
        cluster.run_ms(5)

    assert alone <= {(1, 20)}, "session and keys are there together"
    assert store.key_count == 0
    cluster.up()
    cluster.elect()
    assert len(set(cluster.digests().values())) == 1
