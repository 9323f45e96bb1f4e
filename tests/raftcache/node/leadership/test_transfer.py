"""The ``leader_transfer`` operation."""

from typing import Any

import pytest

from raftcache.node.leadership import transfer
from raftcache.protocol.peer import PeerFrame
from raftcache.raft.messages import TimeoutNow
from tests.support.simulated_nodes import elected, left_behind, lose


@pytest.mark.parametrize("chosen", [True, False])
def test_transfer_is_answered_when_the_successor_leads(*, chosen: bool) -> None:
    """Thesis §3.10."""
    cluster, leader, followers = elected()
    term = cluster.process(leader).server.raft.current_term
    to: dict[str, Any] = {"to": followers[1]} if chosen else {}

    reply = cluster.ask(leader, "leader_transfer", admin=True, **to)

    assert reply["ok"], reply
    assert reply["leader_id"] == reply["leader"]["id"] == cluster.leader()
    assert reply["leader_id"] in (followers[1:] if chosen else followers)
    assert reply["term"] == term + 1


def test_leadership_can_be_transferred_repeatedly() -> None:
    cluster, leader, followers = elected()
    for target in (*followers, leader, *followers, leader):
        present = cluster.leader()
        assert present is not None
        lose(cluster, lambda _source, _target, frame: has_timeout_now(frame))
        failed = cluster.ask(present, "leader_transfer", admin=True, to=target)
        assert (failed["error"], failed["applied"]) == ("timeout", "unknown")
        lose(cluster, lambda *_: False)

        reply = cluster.ask(present, "leader_transfer", admin=True, to=target)

        assert reply["ok"], reply
        assert cluster.leader() == target
        assert cluster.ask(target, "incr", key=b"n")["ok"]


def has_timeout_now(frame: PeerFrame) -> bool:
    """Return whether a frame contains TimeoutNow."""
    return any(isinstance(message, TimeoutNow) for message in frame.messages)


def test_a_target_that_has_been_silent_is_refused_at_once() -> None:
    cluster, leader, (dead, _) = elected()
    cluster.kill(dead)
    cluster.run_ms(200)

    reply = cluster.ask(leader, "leader_transfer", admin=True, to=dead, within_ms=5)

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    assert f"{dead} has not answered for" in reply["message"]
    assert cluster.process(leader).server.raft.accepts_proposals


def test_a_target_that_lags_is_refused_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "LAG_ENTRIES_MAX", 3)
    cluster, leader, (lagging, _) = elected()
    cluster.process(lagging).writer.paused = True
    for number in range(5):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)

    reply = cluster.ask(leader, "leader_transfer", admin=True, to=lagging, within_ms=5)

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    assert "lacks the last 5 entries" in reply["message"]


def test_a_target_that_needs_a_snapshot_is_refused() -> None:
    cluster, leader, _, behind = left_behind()
    lose(cluster, lambda _source, target, frame: target == behind and bool(frame.chunks))
    cluster.start(behind)
    cluster.run_ms(300)

    reply = cluster.ask(leader, "leader_transfer", admin=True, to=behind)

    assert reply["error"] == "conflict"
    assert "lacks the last" in reply["message"]


def test_transfer_is_refused_if_no_other_voter_is_connected() -> None:
    cluster, leader, followers = elected()
    for name in followers:
        cluster.kill(name)
    cluster.run_ms(170)

    reply = cluster.ask(leader, "leader_transfer", admin=True)

    assert reply["error"] == "conflict"
    assert "no other voter is connected" in reply["message"]


def test_a_second_transfer_is_refused_while_one_is_under_way() -> None:
    cluster, leader, (dead, other) = elected()
    cluster.kill(dead)
    first = cluster.request(leader, "leader_transfer", admin=True, to=dead)
    cluster.run_ms(10)

    reply = cluster.ask(leader, "leader_transfer", admin=True, to=other)

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    cluster.run_until(lambda: first.done)
    assert cluster.ask(leader, "leader_transfer", admin=True, to=other)["ok"]


def says_timeout_now(frame: PeerFrame) -> bool:
    return any(isinstance(one, TimeoutNow) for one in frame.messages)


def test_leader_cut_off_during_a_transfer_reports_timeout_or_conflict() -> None:
    cluster, leader, (target, _) = elected()
    call = cluster.request(leader, "leader_transfer", admin=True, to=target, timeout_ms=700)
    cluster.run_ms(1)
    lose(cluster, lambda source, to, _frame: to == leader and source != leader)

    cluster.run_until(lambda: call.done)

    assert call.outcome in ("timeout/unknown", "conflict/no")


def test_transfer_won_by_another_node_reports_a_conflict() -> None:
    cluster, leader, (target, other) = elected()
    cluster.process(target).writer.paused = True
    cluster.ask(leader, "set", key=b"a", value=b"1")
    call = cluster.request(leader, "leader_transfer", admin=True, to=target)
    cluster.run_until(lambda: cluster.process(leader).server.raft.is_transferring)
    old, new = cluster.process(leader).server, cluster.process(other).server
    cluster.run_until(lambda: new.raft.state.persisted_index == old.raft.state.log.last_index)

    # Another node gets a valid TimeoutNow.
    order = TimeoutNow(old.server_id, new.server_id, new.raft.current_term)
    old.outbox.add_messages([order])
    cluster.run_until(lambda: new.raft.is_leader)
    cluster.process(target).writer.paused = False
    cluster.run_until(lambda: call.done)

    assert (call.reply["error"], call.reply["applied"]) == ("conflict", "yes")
    assert f"{other} leads term" in call.reply["message"]
    assert f"instead of {target}" in call.reply["message"]


@pytest.mark.parametrize("asked", ["the successor", "a bystander"])
@pytest.mark.parametrize("json", [True, False])
def test_follower_forwards_a_transfer_and_returns_its_result(asked: str, *, json: bool) -> None:
    cluster, leader, (successor, bystander) = elected()
    node = successor if asked == "the successor" else bystander
    term = cluster.process(leader).server.raft.current_term

    reply = cluster.ask(node, "leader_transfer", admin=True, json=json, to=successor)

    assert (reply["ok"], reply["to"], reply["leader_id"]) == (True, successor, successor)
    assert (reply["node"], reply["term"]) == (leader, term + 1)
    back = cluster.ask(node, "leader_transfer", admin=True, json=json, to=leader)
    assert back["leader_id"] == cluster.leader() == leader
    assert cluster.process(node).server.router.is_idle


def test_transfer_outcome_is_unknown_if_the_leader_dies() -> None:
    cluster, leader, (target, other) = elected()
    lose(cluster, lambda source, _to, frame: source == leader and says_timeout_now(frame))
    call = cluster.request(other, "leader_transfer", admin=True, to=target, timeout_ms=2_000)
    cluster.run_until(lambda: cluster.process(leader).server.raft.is_transferring)

    cluster.kill(leader)
    cluster.run_until(lambda: call.done)

    assert call.outcome == "timeout/unknown"
    assert cluster.leader() in (target, other)
    assert cluster.process(other).server.router.is_idle
