"""A large value takes longer than an election timeout to cross a slow link, or never arrives."""

import pytest

from raftcache.node.messages.outbox import BYPASS_MS
from raftcache.settings import MIB
from tests.support.simulated_links import limit_bandwidth, lose_large_packets
from tests.support.simulated_nodes import elections, ready

BYTES_PER_MS = 1_000


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("has_dead_node", [False, True])
def test_a_large_value_causes_no_election(is_forwarded, has_dead_node):
    cluster, leader, (follower, other) = ready()
    if has_dead_node:
        cluster.kill(other)
    limit_bandwidth(cluster, BYTES_PER_MS)
    before = elections(cluster)
    node = follower if is_forwarded else leader

    reply = cluster.ask(node, "set", key=b"k", value=bytes(MIB), timeout_ms=4_000)

    assert reply["ok"], reply
    assert elections(cluster) == before


@pytest.mark.slow
def test_heartbeats_are_sent_twice_only_after_a_large_frame():
    cluster, leader, _ = ready()
    bulk_frames = limit_bandwidth(cluster, BYTES_PER_MS)
    cluster.ask(leader, "set", key=b"k", value=bytes(MIB), timeout_ms=4_000)
    cluster.run_ms(BYPASS_MS)
    assert bulk_frames
    bulk_frames.clear()

    cluster.ask(leader, "set", key=b"k", value=b"small")
    cluster.run_ms(1_000)

    assert not bulk_frames


@pytest.mark.parametrize("size_bytes", [4_000, MIB])
@pytest.mark.parametrize("packet_bytes", [1_400, 8_950])
@pytest.mark.parametrize("reconnect_ms", [100, 1_000])
def test_a_leader_that_loses_its_large_packets_is_replaced(size_bytes, packet_bytes, reconnect_ms):
    cluster, leader, followers = ready()
    lose_large_packets(cluster, leader, packet_bytes, reconnect_ms)
    cluster.request(leader, "set", key=b"k", value=bytes(max(size_bytes, packet_bytes)))
    end_ms = cluster.scheduler.now_ms + 15_000

    while cluster.leader() not in followers:
        assert cluster.scheduler.now_ms < end_ms
        cluster.request(leader, "set", key=b"k", value=b"small")
        cluster.run_ms(200)

    assert cluster.ask(cluster.leader(), "set", key=b"k", value=bytes(MIB))["ok"]


def test_a_follower_that_loses_its_large_packets_causes_no_election():
    cluster, leader, (follower, _) = ready()
    lose_large_packets(cluster, follower, 1_400, reconnect_ms=100)
    before = elections(cluster)

    for _ in range(3):
        assert cluster.ask(leader, "set", key=b"k", value=bytes(MIB))["ok"]
        cluster.run_ms(500)

    assert elections(cluster) == before
