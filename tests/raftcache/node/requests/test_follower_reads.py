"""Linearizable reads at followers."""

import pytest

from raftcache.node.requests import read_queue, router
from raftcache.node.requests.read_queue import APPLY_WAIT_MS
from raftcache.protocol.peer import PeerFrame
from raftcache.raft.core import Raft
from raftcache.raft.messages import AppendEntries, PreVote, ReadIndex, ReadIndexResponse
from tests.support.simulated_nodes import caught_up, elected, isolate, keep_copies, lose, ready


def asks(_source: str, _target: str, frame: PeerFrame) -> bool:
    return any(isinstance(message, ReadIndex) for message in frame.messages)


def answers(_source: str, _target: str, frame: PeerFrame) -> bool:
    return any(isinstance(message, ReadIndexResponse) for message in frame.messages)


def test_follower_serves_linearizable_reads() -> None:
    cluster, leader, followers = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")

    replies = [cluster.ask(name, "get", key=b"a") for name in followers]

    assert [(reply["node"], reply["value"]) for reply in replies] == [
        (name, b"1") for name in followers
    ]
    assert {reply["leader"]["id"] for reply in replies} == {leader}


def test_follower_read_waits_until_the_read_index_is_applied(monkeypatch) -> None:
    monkeypatch.setattr(read_queue, "APPLY_WAIT_MS", 1_000)
    cluster, leader, (follower, _) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"0")
    cluster.run_until(cluster.is_settled)  # The follower will lack only one entry.
    lose(
        cluster,
        lambda _source, target, frame: (
            target == follower
            and any(isinstance(one, AppendEntries) and one.entries for one in frame.messages)
        ),
    )
    assert cluster.ask(leader, "set", key=b"a", value=b"1")["ok"]
    call = cluster.request(follower, "get", key=b"a")
    cluster.run_ms(100)
    assert not call.done
    cluster.network.blocks = None

    cluster.run_until(lambda: call.done)

    assert (call.reply["node"], call.reply["value"]) == (follower, b"1")


def test_concurrent_follower_reads_share_read_index_requests() -> None:
    cluster, _, (follower, _) = elected()
    copies = keep_copies(cluster, asks)

    calls = [cluster.request(follower, "get", key=b"a") for _ in range(200)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}
    assert len(copies) <= 20


def test_read_index_response_of_a_deposed_leader_is_ignored() -> None:
    cluster, leader, (follower, other) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"old")
    cluster.run_until(cluster.is_settled)  # Otherwise the log of `other` could be too short to win.
    copies = keep_copies(
        cluster,
        lambda source, target, frame: (
            answers(source, target, frame)
            or (source == follower and any(isinstance(one, PreVote) for one in frame.messages))
        ),
        lost=True,
    )
    call = cluster.request(follower, "get", key=b"a", timeout_ms=60_000)
    cluster.run_until(lambda: bool(copies))
    of_the_deposed = copies[:1]
    isolate(cluster, leader)
    cluster.run_until(lambda: cluster.leader() == other)
    assert cluster.ask(other, "set", key=b"a", value=b"new")["ok"]

    for _, target, frame in of_the_deposed * 3:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_ms(20)

    assert not call.done
    cluster.network.blocks = None
    cluster.run_until(lambda: call.done)
    assert call.reply["value"] == b"new"


def test_read_index_response_from_before_a_restart_is_ignored() -> None:
    """The term, the names and the leader are the same after a restart."""
    cluster, leader, (follower, _) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"old")
    copies = keep_copies(cluster, answers, lost=True)
    cluster.request(follower, "get", key=b"a")
    cluster.run_until(lambda: bool(copies))
    cluster.kill(follower)
    cluster.ask(leader, "set", key=b"a", value=b"new")
    cluster.start(follower)
    cluster.run_until(lambda: cluster.process(follower).server.raft.state.leader_id is not None)
    cluster.network.cut({(leader, follower)})
    call = cluster.request(follower, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(20)

    for _, target, frame in copies * 3:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_ms(20)

    assert not call.done
    cluster.heal()
    cluster.run_until(lambda: call.done)
    assert call.reply["value"] == b"new"


@pytest.mark.parametrize("test", [asks, answers])
def test_lost_read_index_message_is_retried(test: object) -> None:
    cluster, leader, (follower, _) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    lost: list[str] = []

    def lose_some(source: str, target: str, frame: PeerFrame) -> bool:
        if len(lost) < 2 and test(source, target, frame):
            lost.append(source)
            return True
        return False

    lose(cluster, lose_some)
    call = cluster.request(follower, "get", key=b"a")

    assert cluster.run_until(lambda: call.done) <= 250
    assert call.reply["value"] == b"1"
    assert len(lost) == 2


def test_follower_read_is_retried_at_the_new_leader() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    lose(cluster, answers)
    call = cluster.request(follower, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(20)
    cluster.kill(leader)
    cluster.network.blocks = None

    waited_ms = cluster.run_until(lambda: call.done)

    assert call.outcome == "ok"
    assert call.reply["node"] == follower
    assert waited_ms < 2_000


def test_read_without_a_leader_fails_with_no_leader_at_its_deadline() -> None:
    cluster, leader, (follower, other) = elected()
    cluster.kill(leader)
    cluster.kill(other)
    cluster.run_ms(500)

    call = cluster.request(follower, "get", key=b"a", timeout_ms=300)
    cluster.run_until(lambda: call.done)

    assert call.outcome == "no_leader/no"


def test_follower_refuses_a_read_with_forward_false() -> None:
    cluster, leader, (follower, _) = elected()

    reply = cluster.ask(follower, "get", key=b"a", forward=False)

    assert (reply["error"], reply["applied"]) == ("not_leader", "no")
    assert cluster.ask(leader, "get", key=b"a", forward=False)["ok"]


def test_lagging_follower_forwards_reads_to_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(router, "LAG_ENTRIES_MAX", 3)
    cluster, leader, (follower, _) = elected()
    cluster.process(follower).writer.paused = True
    for number in range(10):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)
    # Heartbeats tell it how far the others are.
    cluster.run_until(lambda: (cluster.process(follower).server.raft.state.leader_commit or 0) > 8)
    cluster.process(follower).server.raft.pause_apply(paused=True)
    for number in range(10):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)
    cluster.run_ms(100)

    reply = cluster.ask(follower, "get", key=b"a")

    assert (reply["node"], reply["value"]) == (leader, b"9")


READS = {
    "get": {"key": b"a"},
    "range": {"prefix": b"a"},
    "next_job": {"prefix": b"queue/mail/"},
    "batch": {"ops": [{"op": "get", "key": b"a"}]},
}


def delay_applying(monkeypatch, cluster, name):
    """Let a node apply nothing, as if its next entries were expensive."""
    slow = cluster.process(name).server.raft
    take, has_unapplied = Raft._take_committed, Raft.has_unapplied.fget
    monkeypatch.setattr(Raft, "_take_committed", lambda raft: () if raft is slow else take(raft))
    monkeypatch.setattr(
        Raft, "has_unapplied", property(lambda raft: raft is not slow and has_unapplied(raft))
    )


@pytest.fixture
def one_entry_behind(monkeypatch):
    cluster, leader, (follower, _) = ready()
    delay_applying(monkeypatch, cluster, follower)
    cluster.ask(leader, "set", key=b"a", value=b"1")
    return cluster, leader, follower


@pytest.mark.parametrize("op", READS)
def test_reads_go_to_the_leader_until_a_slow_entry_is_applied(one_entry_behind, monkeypatch, op):
    cluster, leader, follower = one_entry_behind

    first = cluster.ask(follower, op, **READS[op])
    questions = keep_copies(cluster, asks)
    second = cluster.ask(follower, op, **READS[op])

    assert [(reply["ok"], reply["node"]) for reply in (first, second)] == [(True, leader)] * 2
    assert not questions
    assert cluster.process(follower).server.router.is_idle
    assert cluster.process(follower).server.router.reads.count == 0
    monkeypatch.undo()
    caught_up(cluster)
    assert cluster.ask(follower, "get", key=b"a")["node"] == follower


def test_a_read_is_overdue_exactly_at_the_limit(one_entry_behind):
    cluster, _, follower = one_entry_behind
    server = cluster.process(follower).server
    reads = server.router.reads
    cluster.request(follower, "get", key=b"a")
    cluster.run_until(lambda: bool(reads.released))

    server.now_ms = reads.released[0][2] + APPLY_WAIT_MS - 1
    assert reads.take_overdue() == []
    server.now_ms += 1
    assert len(reads.take_overdue()) == 1


def test_a_waiting_read_is_forwarded_when_a_snapshot_install_begins(one_entry_behind):
    cluster, leader, follower = one_entry_behind
    server = cluster.process(follower).server
    call = cluster.request(follower, "get", key=b"a")
    cluster.run_until(lambda: bool(server.router.reads.released))

    server.raft.pause_apply(paused=True)
    cluster.run_until(lambda: call.done)

    assert (call.reply["node"], call.reply["value"]) == (leader, b"1")


def test_a_watch_stays_when_the_reads_of_its_round_are_forwarded(one_entry_behind, monkeypatch):
    cluster, leader, follower = one_entry_behind
    watch = cluster.request(follower, "watch", key=b"a", wait_ms=0)
    assert cluster.ask(follower, "get", key=b"a")["node"] == leader

    monkeypatch.undo()
    cluster.run_until(lambda: watch.done)

    assert (watch.reply["node"], watch.reply["events"]) == (follower, [])


def test_a_forwarded_read_survives_the_loss_of_the_leader(one_entry_behind):
    cluster, leader, follower = one_entry_behind
    lost = keep_copies(cluster, lambda _, to, frame: to == leader and frame.forwarded, lost=True)
    call = cluster.request(follower, "get", key=b"a", timeout_ms=60_000)
    cluster.run_until(lambda: bool(lost))

    cluster.kill(leader)
    cluster.run_until(lambda: call.done)

    assert call.reply["value"] == b"1"


def test_a_replaying_leader_passes_its_reads_to_its_successor(one_entry_behind):
    cluster, leader, follower = one_entry_behind
    assert cluster.ask(leader, "leader_transfer", admin=True, to=follower)["ok"]

    reply = cluster.ask(follower, "get", key=b"a", timeout_ms=10_000)

    assert reply["value"] == b"1"
    assert reply["node"] != follower
