"""Collections on a cluster: the quota, eviction, failovers, snapshots and versions."""

import pytest

from raftcache.store.collections.actions import Count, Pop, Put, Ranks, Remove, Slice, Trim
from raftcache.store.state import pinned_snapshots
from tests.raftcache.store.elements import add_members, add_scores, pop, push, read, write
from tests.support.simulated_nodes import (
    SNAPPY,
    ask_with_retries,
    base_index,
    caught_up,
    fill,
    open_session,
    ready,
)

from .memory.full_cache import keys, limit, weight

ELEMENTS = [b"%0100d" % number for number in range(200)]


def full():
    """Return a cluster whose collections fill it to the last byte, and its leader."""
    cluster, leader, _ = ready()
    for request in (
        push(b"list", *ELEMENTS),
        add_members(b"set", *ELEMENTS),
        add_scores(b"zset", dict.fromkeys(ELEMENTS, 1)),
        write(b"hash", "hash", Put([b"field"], [b"old"])),
    ):
        assert cluster.ask(leader, **request)["ok"]
    limit(cluster, "none", weight(cluster, leader))
    return cluster, leader


@pytest.mark.parametrize(
    "request_",
    [
        push(b"list", b"x"),
        push(b"new", b"x"),
        add_scores(b"zset", {b"x": 1}),
        {"op": "copy", "key": b"list", "target": b"copy"},
    ],
    ids=["push", "new key", "score", "copy"],
)
def test_a_full_cache_refuses_more_elements(request_):
    cluster, leader = full()
    before = weight(cluster, leader)

    assert cluster.ask(leader, **request_)["error"] == "over_quota"
    assert weight(cluster, leader) == before


@pytest.mark.parametrize(
    "request_",
    [
        pop(b"list"),
        pop(b"list", target=b"new"),
        write(b"list", "list", Trim(Ranks(0, 5))),
        write(b"set", "set", Remove(ELEMENTS[:3])),
        write(b"set", "set", Remove(ELEMENTS[:1]), target=b"new"),
        write(b"zset", "zset", Pop(3)),
        write(b"hash", "hash", Put([b"field"], [b"new"])),
        add_members(b"set", ELEMENTS[0]),
        {"op": "group", "do": [pop(b"list", 50), push(b"new", b"x")]},
        {"op": "copy", "key": b"list", "target": b"name", "move": True},
    ],
    ids=["pop", "move", "trim", "remove", "member", "zset", "field", "same", "group", "rename"],
)
def test_a_full_cache_accepts_what_removes_moves_or_replaces_elements(request_):
    cluster, leader = full()

    reply = cluster.ask(leader, **request_)

    assert all(result["ok"] for result in [reply, *reply.get("results", ())]), reply


def test_holding_and_returning_need_no_room():
    cluster, leader = full()
    limit(cluster, "none", 1_000)
    hold = pop(b"list", hold=b"redis/held/1", session=open_session(cluster, leader), seq=1)

    assert cluster.ask(leader, **hold)["members"] == ELEMENTS[:1]
    assert cluster.ask(leader, "collection", key=b"redis/held/1", give_back=True)["count"] == 1
    assert cluster.ask(leader, **read(b"list"))["members"] == ELEMENTS


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_collections_are_evicted_whole_for_the_elements_of_others(policy):
    cluster, leader, _ = ready()
    limit(cluster, policy)

    for number in range(30):
        assert cluster.ask(leader, **push(b"%02d" % number, *ELEMENTS[:50]))["ok"]
        assert weight(cluster, leader) <= 64_000

    left = keys(cluster, leader)
    assert 5 < len(left) < 30
    assert {cluster.ask(leader, **read(key, Count()))["length"] for key in left} == {50}


def test_a_new_leader_answers_a_repeated_pop_with_its_large_element():
    cluster, leader, (other, _) = ready()
    cluster.ask(leader, **push(b"k", bytes(200_000), b"second"))
    request = pop(b"k", session=open_session(cluster, leader), seq=1)
    cluster.ask(leader, **request)

    cluster.kill(leader)

    assert ask_with_retries(cluster, other, request)["members"] == [bytes(200_000)]
    assert ask_with_retries(cluster, other, read(b"k"))["members"] == [b"second"]


@pytest.mark.slow
def test_a_node_installs_a_snapshot_with_collections():
    cluster, leader, (_, behind) = ready(1, SNAPPY)
    cluster.kill(behind)
    cluster.ask(leader, **add_scores(b"zset", dict.fromkeys(ELEMENTS, 1)))
    index = cluster.process(leader).server.store.last_applied
    fill(cluster, leader, 300)
    cluster.run_until(lambda: base_index(cluster, leader) > index, within_ms=20_000)

    cluster.start(behind)
    caught_up(cluster)

    assert cluster.ask(behind, **read(b"zset", read="local"))["members"] == ELEMENTS


def test_an_idle_node_releases_the_collection_of_a_reader_that_has_left():
    cluster, _, (follower, _) = ready()
    mod_rev = cluster.ask(follower, **push(b"k", b"a", b"b"))["mod_rev"]
    cluster.ask(follower, **read(b"k", Slice(Ranks(0, 0)), reader=1))
    cluster.ask(follower, **pop(b"k"))
    again = read(b"k", reader=1, mod_rev=mod_rev)

    assert cluster.ask(follower, **again)["members"] == [b"a", b"b"]
    cluster.run_ms(pinned_snapshots.IDLE_MS + 1_000)
    assert cluster.ask(follower, **again)["error"] == "compacted"
