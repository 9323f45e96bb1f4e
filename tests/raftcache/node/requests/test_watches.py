"""Watches deliver every event once and in order, at any node."""

from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import SimulatedCall
from raftcache.node.interfaces import CLIENT_SOCKET
from raftcache.node.scheduler import Task
from raftcache.store.model.commands import COMMAND_VERSION
from tests.support.effort import thinned
from tests.support.simulated_nodes import (
    SNAPPY,
    elected,
    fill,
    isolate,
    left_behind,
    ready,
    versions,
)

from .watching import Event, events_of, follow, is_empty, start_watch, watches_of


def test_every_node_serves_watch_events_itself() -> None:
    cluster, leader, followers = ready()
    calls = [start_watch(cluster, node, key=b"a") for node in cluster.names]

    assert cluster.ask(leader, "set", key=b"b", value=b"not watched")["ok"]
    assert cluster.ask(followers[0], "set", key=b"a", value=b"1")["ok"]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert [call.reply["node"] for call in calls] == cluster.names
    assert [events_of(call.reply) for call in calls] == [[("set", 2, b"a", b"1")]] * 3
    assert {call.reply["next_rev"] for call in calls} == {3}
    assert all(call.reply["store_rev"] >= 2 for call in calls)


def test_events_of_all_kinds_include_the_previous_value() -> None:
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.ask(leader, "set", key=b"a", value=b"2", ttl_ms=50)
    cluster.run_until(lambda: not cluster.ask(leader, "get", key=b"a")["found"])
    cluster.ask(leader, "set", key=b"a", value=b"3")
    cluster.ask(leader, "delete", key=b"a")

    reply = cluster.ask(leader, "watch", key=b"a", from_rev=0, prev=True)

    assert [(event["kind"], event["value"], event["prev"]) for event in reply["events"]] == [
        ("set", b"1", None),
        ("set", b"2", b"1"),
        ("expire", None, b"2"),
        ("set", b"3", None),
        ("delete", None, b"3"),
    ]


def test_the_last_event_of_a_revision_is_marked_live_and_from_history() -> None:
    cluster, leader, followers = ready()
    live = [start_watch(cluster, node, prefix=b"a") for node in cluster.names]
    keys = [b"a1", b"b", b"a2", b"c"]

    cluster.ask(leader, "txn", then=[{"op": "set", "key": key, "value": b"1"} for key in keys])
    cluster.run_until(lambda: all(call.done for call in live))
    cluster.ask(leader, "delete_range", prefix=b"a")
    cluster.ask(leader, "set", key=b"a3", value=b"1", ttl_ms=50)
    cluster.run_until(lambda: not cluster.ask(leader, "get", key=b"a3")["found"])

    first = [(1, b"a1", False), (1, b"a2", True)]
    assert [marked(call.reply) for call in live] == [first] * 3
    cluster.run_until(lambda: cluster.ask(followers[0], "status")["store_rev"] == 4)
    for node in (leader, followers[0]):
        assert marked(cluster.ask(node, "watch", prefix=b"a", from_rev=1)) == [
            *first,
            (2, b"a1", False),
            (2, b"a2", True),
            (3, b"a3", True),
            (4, b"a3", True),
        ]
        assert marked(cluster.ask(node, "watch", key=b"a1", from_rev=1)) == [
            (1, b"a1", True),
            (2, b"a1", True),
        ]


def marked(reply: dict[str, Any]) -> list[tuple[int, bytes, bool]]:
    """Return the events of a reply: revision, key, and whether it is the last of the revision."""
    return [(event["rev"], event["key"], event["is_last"]) for event in reply["events"]]


def test_events_of_one_turn_share_one_reply() -> None:
    cluster, leader, _ = ready()
    call = start_watch(cluster, leader, prefix=b"a")

    ops = [
        {"op": "set", "key": b"a%d" % (number % 3), "value": b"%d" % number} for number in range(9)
    ]
    cluster.ask(leader, "batch", ops=ops)
    cluster.run_until(lambda: call.done)

    wanted = [("set", number + 1, b"a%d" % (number % 3), b"%d" % number) for number in range(9)]
    assert events_of(call.reply) == wanted


def test_watches_match_prefixes_of_any_length() -> None:
    cluster, leader, _ = ready()
    prefixes = [b"", b"a", b"ab", b"abc", b"b", b"\xff", b"\xff\xff"]
    calls = {prefix: start_watch(cluster, leader, prefix=prefix) for prefix in prefixes}

    cluster.ask(leader, "set", key=b"ab", value=b"1")
    cluster.run_until(lambda: calls[b"ab"].done)
    assert {prefix for prefix, call in calls.items() if call.done} == {b"", b"a", b"ab"}

    cluster.ask(leader, "set", key=b"\xff", value=b"1")
    cluster.run_until(lambda: calls[b"\xff"].done)
    assert {prefix for prefix, call in calls.items() if not call.done} == {
        b"abc",
        b"b",
        b"\xff\xff",
    }


def test_watch_from_a_future_revision_gets_no_older_events() -> None:
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    call = start_watch(cluster, leader, key=b"a", from_rev=4)

    for number in (2, 3):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)
    cluster.run_ms(200)
    assert not call.done
    cluster.ask(leader, "set", key=b"a", value=b"4")
    cluster.run_until(lambda: call.done)

    assert events_of(call.reply) == [("set", 4, b"a", b"4")]


def test_a_watch_that_moves_to_a_node_that_is_behind_waits_there() -> None:
    cluster, leader, (behind, _) = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.run_ms(500)
    isolate(cluster, behind)
    for number in (2, 3):
        cluster.ask(leader, "set", key=b"a", value=b"%d" % number)
    found, next_rev = follow(cluster, leader, 1)
    assert [event[1] for event in found] == [1, 2, 3]

    call = start_watch(cluster, behind, key=b"a", from_rev=next_rev)
    cluster.run_ms(500)
    assert not call.done
    cluster.heal()
    cluster.run_ms(1_000)
    cluster.ask(cluster.elect(), "set", key=b"a", value=b"4")
    cluster.run_until(lambda: call.done)

    assert events_of(call.reply) == [("set", 4, b"a", b"4")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 3)))
def test_watch_across_nodes_and_failovers_has_no_gaps_or_duplicates(seed: int) -> None:
    cluster, _, _ = elected(seed)
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    found: list[Event] = []
    next_rev = 1
    for round_number in range(9):
        leader = cluster.elect()
        for number in range(3):
            key = b"a%d" % ((round_number + number) % 4)
            assert cluster.ask(leader, "set", key=key, value=b"%d" % round_number)["ok"]
        node = cluster.names[(round_number + seed) % 3]
        part, next_rev = follow(cluster, node, next_rev)
        found += part
        if round_number % 3 == 0:
            cluster.kill(leader)
        elif round_number % 3 == 1:
            isolate(cluster, leader)
            # The one that was killed has to be back, or there is no majority.
        if round_number % 3 != 2:
            part, next_rev = follow(cluster, _another(cluster, leader), next_rev)
            found += part
            cluster.run_ms(1_000)
            cluster.heal()
            if leader not in {process.name for process in cluster.running}:
                cluster.start(leader)
            cluster.run_ms(1_000)
    part, _ = follow(cluster, cluster.elect(), next_rev)
    found += part

    whole, _ = follow(cluster, cluster.elect(), 1)
    assert found == whole
    assert [event[1] for event in whole] == list(range(1, 28))


def _another(cluster: SimulatedCluster, than: str) -> str:
    return next(name for name in cluster.names if name != than)


def test_watch_from_now_on_a_deposed_leader_skips_acknowledged_writes() -> None:
    cluster, deposed, _ = ready()
    isolate(cluster, deposed)
    call = cluster.request(deposed, "watch", key=b"a", wait_ms=30_000)
    cluster.run_until(lambda: cluster.leader() not in {None, deposed})
    leader = cluster.leader()
    assert leader is not None
    assert cluster.ask(leader, "set", key=b"a", value=b"before")["ok"]

    cluster.heal()
    cluster.run_until(lambda: len(watches_of(cluster, deposed)) == 1)
    assert not call.done
    cluster.ask(leader, "set", key=b"a", value=b"after")
    cluster.run_until(lambda: call.done)

    assert [event[3] for event in events_of(call.reply)] == [b"after"]


@pytest.mark.slow
def test_without_a_leader_only_watches_from_a_revision_or_local_are_served() -> None:
    cluster, leader, (cut_off, _) = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.run_ms(500)
    isolate(cluster, cut_off)
    cluster.run_ms(2_000)

    assert events_of(cluster.ask(cut_off, "watch", key=b"a", from_rev=1)) == [
        ("set", 1, b"a", b"1")
    ]
    local = cluster.ask(cut_off, "watch", key=b"a", wait_ms=0, read="local")
    assert (local["events"], local["next_rev"], local["leader"]) == ([], 2, None)
    refused = cluster.ask(cut_off, "watch", key=b"a", wait_ms=100)
    assert (refused["error"], refused["applied"]) == ("no_leader", "no")


def test_timed_out_watch_returns_the_next_revision() -> None:
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    calls = [
        start_watch(cluster, leader, key=b"a", wait_ms=200),
        start_watch(cluster, leader, prefix=b"b", wait_ms=300),
        start_watch(cluster, leader, prefix=b"b", wait_ms=400, from_rev=9),
    ]
    cluster.ask(leader, "set", key=b"c", value=b"1")

    cluster.run_until(lambda: all(call.done for call in calls), within_ms=600)

    assert [call.reply["events"] for call in calls] == [[], [], []]
    assert [call.reply["next_rev"] for call in calls] == [3, 3, 9]
    assert is_empty(watches_of(cluster, leader))


def wait_for(cluster: SimulatedCluster, *calls: SimulatedCall) -> None:
    cluster.run_until(lambda: all(call.done for call in calls))


@pytest.mark.slow
def test_next_revision_of_an_empty_reply_skips_no_events() -> None:
    cluster, leader, (follower, _) = ready()
    wanted: list[int] = []
    found: list[int] = []
    empty, next_rev = 0, 1
    for number in range(60):
        key = b"a" if number % 7 == 0 else b"b"
        call = cluster.request(follower, "watch", key=b"a", from_rev=next_rev, wait_ms=3)
        write = cluster.request(leader, "set", key=key, value=b"%d" % number)
        wait_for(cluster, call, write)
        wanted += [write.reply["mod_rev"]] if key == b"a" else []
        found += [event["rev"] for event in call.reply["events"]]
        empty += not call.reply["events"] and call.reply["next_rev"] > next_rev
        assert call.reply["next_rev"] >= next_rev
        next_rev = call.reply["next_rev"]

    found += [rev for _, rev, key, _ in follow(cluster, follower, next_rev)[0] if key == b"a"]
    assert found == wanted
    assert empty > 10, "time and again nothing of it had happened, and something else had"


def test_stopping_node_ends_its_watches_with_the_next_revision() -> None:
    cluster, leader, (stopping, _) = ready()
    cluster.ask(leader, "set", key=b"b", value=b"1")
    cluster.run_ms(500)
    waits, ahead = (
        start_watch(cluster, stopping, key=b"a"),
        start_watch(cluster, stopping, key=b"a", from_rev=9),
    )

    cluster.stop(stopping)
    cluster.run_until(lambda: waits.done and ahead.done)

    assert [call.reply["error"] for call in (waits, ahead)] == ["no_leader", "no_leader"]
    assert [call.reply["next_rev"] for call in (waits, ahead)] == [2, 9]


def test_node_that_installs_a_snapshot_serves_the_events_in_its_history() -> None:
    cluster, leader, _, behind = left_behind()
    cluster.start(behind)
    call = cluster.request(behind, "watch", key=b"key-1", from_rev=1, wait_ms=60_000)

    cluster.run_until(lambda: call.done)

    assert cluster.published[behind, "snapshot_installed"] > 0
    at_leader = cluster.ask(leader, "watch", key=b"key-1", from_rev=1)
    assert events_of(at_leader)[: len(events_of(call.reply))] == events_of(call.reply)
    assert len(events_of(call.reply)) >= 4


@pytest.mark.slow
def test_waiting_watch_misses_no_event_during_a_snapshot_install() -> None:
    cluster, leader, (behind, _) = elected(1, SNAPPY)
    fill(cluster, leader, 3)
    cluster.run_until(lambda: at_rev(cluster, behind) == at_rev(cluster, leader))
    call = start_watch(cluster, behind, key=b"key-9")
    begins = at_rev(cluster, behind) + 1
    isolate(cluster, behind)

    fill(cluster, leader, 60)
    cluster.heal()
    cluster.run_until(lambda: call.done, within_ms=30_000)

    assert cluster.published[behind, "snapshot_installed"] > 0
    all_events = events_of(cluster.ask(leader, "watch", key=b"key-9", from_rev=begins))
    assert (
        events_of(call.reply)
        == [one for one in all_events if one[1] < call.reply["next_rev"]]
        != []
    )


def at_rev(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.store.store_rev


def test_watch_without_wait_returns_existing_events() -> None:
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.run_ms(50)
    holder = watches_of(cluster, leader)
    server = cluster.process(leader).server
    for key in (b"a", b"b"):
        poll = {"op": "watch", "key": key, "from_rev": 1, "wait_ms": 0}
        server.on_client(CLIENT_SOCKET, [b"\0poll", b"", msgspec.msgpack.encode(poll)])

    holder.expire(server.now_ms + 1)
    holder.on_turn()

    [changed, unchanged] = [msgspec.msgpack.decode(one[2]) for one in server.replies.take()]
    assert events_of(changed) == [("set", 1, b"a", b"1")]
    assert (events_of(unchanged), unchanged["next_rev"]) == ([], 2)
    assert is_empty(holder)


def test_watch_that_does_not_wait_is_answered_without_a_tick() -> None:
    """Near caches send one before they return the result of a read."""
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"other", value=b"1")
    cluster.process(leader).server.scheduler.actions[Task.DEADLINES] = lambda: None

    reply = cluster.ask(leader, "watch", prefix=b"a", from_rev=1, wait_ms=0)

    assert (reply["events"], reply["next_rev"]) == ([], 2)
