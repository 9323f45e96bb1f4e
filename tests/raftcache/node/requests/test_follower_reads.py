"""Linearizable reads at followers."""

import pytest

from raftcache.node.requests import router
from raftcache.protocol.peer import PeerFrame
from raftcache.raft.messages import AppendEntries, PreVote, ReadIndex, ReadIndexResponse
from tests.support.simulated_nodes import elected, isolate, keep_copies, lose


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


def test_follower_read_waits_until_the_read_index_is_applied() -> None:
    cluster, leader, (follower, _) = elected()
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
