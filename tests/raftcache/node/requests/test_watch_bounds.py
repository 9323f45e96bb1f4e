"""Limits of watches: the history, the number per node and per turn, the cluster version."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.interfaces import ADMIN_SOCKET, CLIENT_SOCKET
from raftcache.node.requests import watches
from tests.support.simulated_nodes import ready

from .watching import events_of, follow, is_empty, start_watch, watches_of

pack = msgspec.msgpack.encode
POLL = pack({"op": "watch", "key": b"a", "from_rev": 1, "wait_ms": 60_000})


@pytest.mark.slow
def test_watch_from_before_the_history_fails_with_compacted() -> None:
    cluster, leader, _ = ready()
    ops = [{"op": "set", "key": b"k%d" % (number % 7), "value": b""} for number in range(1_000)]
    for _ in range(11):
        assert cluster.ask(leader, "batch", ops=ops)["ok"]
    cluster.run_ms(1_000)

    for node in cluster.names:
        gone = cluster.ask(node, "watch", prefix=b"k", from_rev=1_000)
        assert (gone["error"], gone["applied"], gone["oldest"]) == ("compacted", "no", 1_001)
        found, next_rev = follow(cluster, node, 1_001, prefix=b"k")
        assert [event[1] for event in found] == list(range(1_001, 11_001))
        assert next_rev == 11_001


@pytest.mark.slow
def test_waiting_watch_receives_more_events_than_the_history_keeps() -> None:
    cluster, leader, _ = ready()
    large = [{"op": "set", "key": b"k%d" % number, "value": b"x" * 999_000} for number in range(3)]
    for start in range(0, 12, 3):
        for number, op in enumerate(large):
            op["key"] = b"k%02d" % (start + number)
        assert cluster.ask(leader, "batch", ops=large)["ok"]
    cluster.run_ms(1_000)
    calls = {node: start_watch(cluster, node, prefix=b"k") for node in cluster.names}

    ops = [{"op": "delete", "key": b"k%02d" % number} for number in range(12)]
    assert cluster.ask(leader, "batch", ops=ops)["ok"]
    cluster.run_until(lambda: all(call.done for call in calls.values()))

    for node, call in calls.items():
        assert [event[:2] for event in events_of(call.reply)] == [
            ("delete", rev) for rev in range(13, 25)
        ]
        assert (
            cluster.ask(node, "watch", prefix=b"k", from_rev=13, prev=True)["error"] == "compacted"
        )


def test_a_watch_ends_exactly_at_its_deadline() -> None:
    cluster, leader, _ = ready()
    call = start_watch(cluster, leader, key=b"a", wait_ms=40_000)
    holder = watches_of(cluster, leader)
    [(deadline_ms, _)] = list(holder._deadlines)

    holder.expire(deadline_ms - 1)
    assert len(holder) == 1
    holder.expire(deadline_ms)
    assert is_empty(holder)
    assert not call.done, "the cluster's own clock is far from it"


def test_watches_per_connection_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "WATCHES_OF_CLIENT_MAX", 2)
    cluster, leader, _ = ready()
    server = cluster.process(leader).server
    for client in (b"\0one", b"\0one", b"\0one", b"\0two"):
        server.on_client(CLIENT_SOCKET, [client, b"", POLL])

    [(_, envelope, frame)] = server.replies.take()

    reply = msgspec.msgpack.decode(frame)
    assert envelope == [b"\0one", b""]
    assert (reply["error"], reply["applied"]) == ("overloaded", "no")
    assert reply["retry_after_ms"] > 0
    assert "2 watches wait on this connection" in reply["message"]
    assert len(watches_of(cluster, leader)) == 3


def test_watches_of_a_disconnected_client_are_released() -> None:
    cluster, leader, _ = ready()
    server = cluster.process(leader).server
    for fields in ({"key": b"a"}, {"prefix": b"a"}, {"key": b"a", "from_rev": 99}):
        request = pack({"op": "watch", "from_rev": 1, "wait_ms": 60_000, **fields})
        server.on_client(CLIENT_SOCKET, [b"\0gone", b"", request])
    server.on_client(CLIENT_SOCKET, [b"\0here", b"", POLL])
    cluster.run_ms(20)
    assert len(watches_of(cluster, leader)) == 4

    server.on_client_gone(ADMIN_SOCKET, b"\0here")
    server.on_client_gone(CLIENT_SOCKET, b"\0gone")
    server.on_client_gone(CLIENT_SOCKET, b"\0gone")

    assert len(watches_of(cluster, leader)) == 1
    server.on_client_gone(CLIENT_SOCKET, b"\0here")
    assert is_empty(watches_of(cluster, leader))
    assert cluster.ask(leader, "set", key=b"a", value=b"1")["ok"]


def test_more_watches_than_a_node_holds_are_overloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "WATCHES_MAX", 3)
    cluster, leader, (other, _) = ready()
    calls = [start_watch(cluster, leader, key=b"a") for _ in range(3)]

    reply = cluster.ask(leader, "watch", key=b"a", from_rev=1)

    assert (reply["error"], reply["applied"]) == ("overloaded", "no")
    assert reply["retry_after_ms"] == watches.RETRY_AFTER_MS
    start_watch(cluster, other, key=b"a")
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.run_until(lambda: all(call.done for call in calls))
    start_watch(cluster, leader, key=b"a")


def test_watches_over_the_turn_budget_are_answered_in_later_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watches, "TURN_COST_MAX", 30)
    cluster, leader, _ = ready()
    calls = [start_watch(cluster, leader, key=b"a") for _ in range(20)]
    calls += [start_watch(cluster, leader, prefix=b"a") for _ in range(20)]

    for number in range(3):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)
    cluster.run_until(lambda: all(call.done for call in calls))

    everything = [("set", number + 1, b"a", b"%d" % number) for number in range(3)]
    for call in calls:
        answered = events_of(call.reply)
        assert answered == everything[: len(answered)]
        assert call.reply["next_rev"] == len(answered) + 1
    assert is_empty(watches_of(cluster, leader))


def test_watches_answered_per_turn_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "TURN_COST_MAX", 30)
    cluster, leader, _ = ready()
    calls = [start_watch(cluster, leader, key=b"a") for _ in range(20)]
    calls += [start_watch(cluster, leader, prefix=b"a", prev=bool(n % 2)) for n in range(20)]
    waiting: set[int] = set()

    def all_are_told() -> bool:
        waiting.add(len(watches_of(cluster, leader)))
        return all(call.done for call in calls)

    cluster.request(leader, "set", key=b"a", value=b"1")
    cluster.run_until(all_are_told)

    assert len(waiting) > len(calls) // 4


@pytest.mark.parametrize("start", [{}, {"from_rev": 1}], ids=["from now", "from the first"])
def test_a_watch_that_arrives_before_the_first_leader_reports_the_first_write(start) -> None:
    cluster = SimulatedCluster(1).up()
    calls = [cluster.request(node, "watch", key=b"a", **start) for node in cluster.names]

    leader = cluster.elect()
    cluster.run_until(lambda: all(len(watches_of(cluster, node)) for node in cluster.names))
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.run_until(lambda: all(call.done for call in calls))

    assert [events_of(call.reply) for call in calls] == [[("set", 1, b"a", b"1")]] * 3
