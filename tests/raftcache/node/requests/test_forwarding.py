"""Forwarding of requests to the leader."""

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.protocol.peer import PeerFrame, decode_peer_frame
from tests.support.simulated_nodes import counter, elected, isolate, keep_copies, lose


def hands_on(_source: str, _target: str, frame: PeerFrame) -> bool:
    return bool(frame.forwarded)


def answers(_source: str, _target: str, frame: PeerFrame) -> bool:
    return bool(frame.answers)


def test_every_node_accepts_writes_and_forwards_them_to_the_leader() -> None:
    cluster, leader, _ = elected()

    replies = [cluster.ask(name, "incr", key=b"hits") for name in cluster.names]

    assert [reply["value"] for reply in replies] == [1, 2, 3]
    assert {reply["node"] for reply in replies} == {leader}


def test_forwarded_request_is_not_forwarded_again() -> None:
    """Two nodes that each consider the other the leader would forward it for ever."""
    cluster, leader, (follower, other) = elected()
    copies = keep_copies(cluster, hands_on, lost=True)
    call = cluster.request(follower, "incr", key=b"hits", timeout_ms=100)
    cluster.run_until(lambda: bool(copies))

    # The frame reaches a node that is in the cluster and does not lead.
    _, _, frame = copies[0]
    misled = frame.replace(b"%s#1" % leader.encode(), b"%s#1" % other.encode())
    del copies[:]
    cluster.process(other).on_peer_frame(misled)
    cluster.run_until(lambda: call.done)

    assert call.outcome == "no_leader/no"
    assert copies == [], "nobody handed it on again"


def test_request_forwarded_to_a_dead_leader_is_unknown_once_another_leads() -> None:
    cluster, leader, (follower, _) = elected()
    lose(cluster, answers)
    call = cluster.request(follower, "set", key=b"a", value=b"1", timeout_ms=60_000)
    cluster.run_ms(20)
    cluster.kill(leader)
    cluster.network.heal()

    waited_ms = cluster.run_until(lambda: call.done)

    assert call.outcome == "timeout/unknown"
    assert waited_ms < 1_000
    assert cluster.leader() not in (None, leader)


def test_forwarded_request_is_unknown_when_the_restarted_leader_is_reelected() -> None:
    cluster, leader, (follower, other) = elected()
    lose(cluster, answers)
    call = cluster.request(follower, "set", key=b"a", value=b"1", timeout_ms=60_000)
    cluster.run_ms(20)
    cluster.kill(leader)
    cluster.start(leader)
    # It alone may campaign; the follower hears of the new term from the leader itself.
    lose(
        cluster,
        lambda source, target, frame: (
            (
                source != leader
                and any(type(one).__name__ in ("PreVote", "RequestVote") for one in frame.messages)
            )
            or (target == follower and source == other)
        ),
    )

    cluster.elect()
    cluster.run_until(lambda: call.done, within_ms=500)

    assert cluster.leader() == leader
    assert call.outcome == "timeout/unknown"


def test_a_request_that_reaches_the_leader_twice_is_executed_once() -> None:
    cluster, _, (follower, _) = elected()
    copies = keep_copies(cluster, hands_on)
    reply = cluster.ask(follower, "incr", key=b"hits")
    assert reply["value"] == 1

    for _, target, frame in copies * 3:
        cluster.process(target).on_peer_frame(frame)
        cluster.run_ms(50)

    assert counter(cluster, follower) == b"1"


def test_duplicate_request_after_a_leader_restart_is_not_executed() -> None:
    cluster, leader, (follower, _) = elected()
    copies = keep_copies(cluster, hands_on)
    assert cluster.ask(follower, "incr", key=b"hits")["value"] == 1
    cluster.kill(leader)
    cluster.start(leader)
    make_leader(cluster, leader)

    for _, target, frame in copies[:1]:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_ms(50)

    assert counter(cluster, leader) == b"1"


def test_late_duplicate_request_is_not_reported_as_unapplied() -> None:
    """``applied: no`` would be wrong, because the first copy may have been applied."""
    cluster, leader, (follower, other) = elected()
    copies = keep_copies(cluster, hands_on)
    cluster.network.cut({(leader, follower)})
    call = cluster.request(follower, "incr", key=b"hits", timeout_ms=100)
    cluster.run_until(lambda: counter_of(cluster, leader) == b"1")
    cluster.kill(leader)
    cluster.start(leader)
    cluster.network.cuts.clear()

    for _, target, frame in copies[:1]:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_until(lambda: call.done)

    assert call.outcome == "timeout/unknown"
    cluster.elect()
    assert counter(cluster, other) == b"1"


def test_reply_from_before_a_restart_is_not_matched_to_a_new_request() -> None:
    """A restarted node's requests must not take the numbers that its former self used."""
    cluster, _, (follower, _) = elected()
    copies = keep_copies(cluster, answers)
    cluster.ask(follower, "set", key=b"a", value=b"1")
    cluster.kill(follower)
    cluster.start(follower)
    cluster.elect()
    lose(cluster, hands_on)
    call = cluster.request(follower, "set", key=b"b", value=b"2", timeout_ms=300)
    cluster.run_ms(20)

    for _, target, frame in copies:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_until(lambda: call.done)

    assert call.outcome == "timeout/unknown", "nobody has answered this one"


def test_queued_request_is_forwarded_with_its_remaining_timeout() -> None:
    cluster, leader, (follower, other) = elected()
    isolate(cluster, follower)
    cluster.run_ms(500)
    call = cluster.request(follower, "incr", key=b"hits", timeout_ms=3_000)
    cluster.run_ms(2_000)
    copies = keep_copies(cluster, hands_on)
    cluster.network.cuts.clear()
    cluster.run_until(lambda: call.done)

    assert call.outcome == "ok"
    left = [
        request.timeout_ms for _, _, data in copies for request in decode_peer_frame(data).forwarded
    ]
    assert left
    assert all(0 < timeout_ms <= 1_100 for timeout_ms in left)
    assert {leader, other} == set(cluster.names) - {follower}


def test_request_with_forward_false_is_refused_with_a_leader_hint() -> None:
    cluster, leader, (follower, _) = elected()

    reply = cluster.ask(follower, "set", key=b"a", value=b"1", forward=False)

    assert (reply["error"], reply["applied"]) == ("not_leader", "no")
    assert reply["leader"]["id"] == leader


def test_queued_requests_are_forwarded_to_the_new_leader() -> None:
    cluster, leader, followers = elected()
    cluster.kill(leader)
    cluster.run_ms(10)
    cluster.pause(followers[1])  # no majority: nobody can lead yet
    cluster.run_ms(600)
    calls = [cluster.request(followers[0], "incr", key=b"hits") for _ in range(20)]
    cluster.run_ms(100)
    assert not any(call.done for call in calls)

    cluster.resume(followers[1])
    cluster.run_until(lambda: all(call.done for call in calls))

    assert sorted(call.reply["value"] for call in calls) == list(range(1, 21))


def test_write_without_a_leader_fails_as_not_applied_at_its_deadline() -> None:
    cluster, leader, (follower, other) = elected()
    cluster.kill(leader)
    cluster.kill(other)
    cluster.run_ms(500)

    call = cluster.request(follower, "set", key=b"a", value=b"1", timeout_ms=700)
    waited_ms = cluster.run_until(lambda: call.done)

    assert call.outcome == "no_leader/no"
    assert 690 <= waited_ms <= 730


def test_a_request_that_could_not_be_sent_waits_for_a_leader() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.kill(leader)
    cluster.run_ms(10)

    reply = cluster.ask(follower, "set", key=b"a", value=b"1")

    assert reply["ok"]
    assert reply["node"] != leader


def make_leader(cluster: SimulatedCluster, name: str) -> None:
    cluster.elect()
    for _ in range(5):
        leader = cluster.leader()
        assert leader is not None
        if leader == name:
            return
        cluster.ask(leader, "leader_transfer", admin=True, to=name)
        cluster.run_ms(100)
        cluster.elect()
    raise AssertionError(cluster.explain(f"{name} does not lead"))


def counter_of(cluster: SimulatedCluster, name: str) -> bytes | None:
    """Return the counter in the local state of a node."""
    record = cluster.process(name).server.store.keyspace.get(b"hits")
    return None if record is None else record.value
