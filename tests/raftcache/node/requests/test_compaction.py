"""The ``compact`` operation."""

import pytest

from raftcache.protocol.peer import PeerFrame
from tests.support.simulated_nodes import SNAPPY, elected, fill, keep_copies, ready

from .watching import events_of, follow, start_watch


@pytest.mark.parametrize("who", ["leader", "follower"])
@pytest.mark.parametrize("json", [True, False])
def test_every_node_compacts_to_the_same_revision(who: str, *, json: bool) -> None:
    cluster, leader, followers = ready()
    node = leader if who == "leader" else followers[0]
    fill(cluster, leader, 5, size=1)

    reply = cluster.ask(node, "compact", admin=True, json=json, to=3)

    assert (reply["ok"], reply["oldest"], reply["store_rev"]) == (True, 3, 5)
    assert reply["node"] == leader
    for name in cluster.names:
        assert cluster.ask(name, "range", prefix="", at_rev=3)["count"] == 3
        page = cluster.ask(name, "range", prefix="", at_rev=2)
        late = cluster.ask(name, "watch", prefix="", from_rev=3)
        assert (page["error"], page["oldest"], page["applied"]) == ("compacted", 3, "no")
        assert (late["error"], late["oldest"], late["applied"]) == ("compacted", 4, "no")
        assert [event[1] for event in follow(cluster, name, 4)[0]] == [4, 5]


def test_compact_without_a_revision_discards_the_whole_history() -> None:
    cluster, leader, _ = ready()
    fill(cluster, leader, 3, size=1)

    replies = [cluster.ask(leader, "compact", admin=True, **to) for to in ({}, {}, {"to": 1})]
    ahead = cluster.ask(leader, "compact", admin=True, to=4)

    assert [reply["oldest"] for reply in replies] == [3, 3, 3]
    assert (ahead["error"], ahead["applied"]) == ("bad_request", "no")
    assert "`to`" in ahead["message"]


def test_waiting_watches_receive_new_events_after_compaction() -> None:
    cluster, leader, followers = ready()
    calls = [start_watch(cluster, node, prefix=b"") for node in cluster.names]

    cluster.ask(leader, "compact", admin=True)
    assert not any(call.done for call in calls), "no change has come"
    write = cluster.request(followers[0], "set", key=b"a", value=b"1")
    compact = cluster.request(followers[0], "compact", admin=True)
    cluster.run_until(lambda: all(call.done for call in [*calls, write, compact]))

    assert compact.reply["oldest"] == 1
    assert [events_of(call.reply) for call in calls] == [[("set", 1, b"a", b"1")]] * 3


def test_compaction_survives_snapshot_and_restart() -> None:
    cluster, leader, _ = elected(profile=SNAPPY)
    cluster.run_ms(3_000)
    fill(cluster, leader, 3)
    assert cluster.ask(leader, "compact", admin=True)["oldest"] == 3
    fill(cluster, leader, 20)
    assert all(p.server.raft.state.log.base_index for p in cluster.running)

    for name in cluster.names:
        cluster.kill(name)
    for name in cluster.names:
        cluster.start(name)
    leader = cluster.elect()

    assert cluster.ask(leader, "watch", prefix="", from_rev=3)["oldest"] == 4


def test_compact_is_accepted_only_on_the_admin_socket() -> None:
    cluster, _, followers = ready()

    def is_handed_on(_source: str, _target: str, frame: PeerFrame) -> bool:
        return bool(frame.forwarded)

    copies = keep_copies(cluster, is_handed_on)
    for node in cluster.names:
        refused = cluster.ask(node, "compact")
        assert (refused["error"], refused["applied"]) == ("forbidden", "no")
    assert copies == []
    not_handed_on = cluster.ask(followers[0], "compact", admin=True, forward=False)
    assert not_handed_on["error"] == "not_leader"
