"""A large value takes longer than an election timeout to cross a slow link."""

import pytest

from raftcache.node.messages.outbox import BYPASS_MS
from raftcache.settings import MIB
from tests.support.simulated_nodes import elections, ready

BYTES_PER_US = 1


def limit_bandwidth(cluster):
    """Make each frame wait for the earlier frames of its connection.

    Return a list that records the frames sent over the bulk connections.
    """
    send, scheduler = cluster.network.send, cluster.scheduler
    busy_until_us, bulk_frames = {}, []

    def send_slowly(source, target, data, *, bulk=False):
        link = (source, target, bulk)
        start_us = max(scheduler.now_us, busy_until_us.get(link, 0))
        busy_until_us[link] = start_us + len(data) // BYTES_PER_US
        delay_us = busy_until_us[link] - scheduler.now_us
        scheduler.after(delay_us, lambda: send(source, target, data, bulk=bulk))
        if bulk:
            bulk_frames.append(data)

    cluster.network.send = send_slowly
    return bulk_frames


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("has_dead_node", [False, True])
def test_a_large_value_causes_no_election(is_forwarded, has_dead_node):
    cluster, leader, (follower, other) = ready()
    if has_dead_node:
        cluster.kill(other)
    limit_bandwidth(cluster)
    before = elections(cluster)
    node = follower if is_forwarded else leader

    reply = cluster.ask(node, "set", key=b"k", value=bytes(MIB), timeout_ms=4_000)

    assert reply["ok"], reply
    assert elections(cluster) == before


@pytest.mark.slow
def test_heartbeats_are_sent_twice_only_after_a_large_frame():
    cluster, leader, _ = ready()
    bulk_frames = limit_bandwidth(cluster)
    cluster.ask(leader, "set", key=b"k", value=bytes(MIB), timeout_ms=4_000)
    cluster.run_ms(BYPASS_MS)
    assert bulk_frames
    bulk_frames.clear()

    cluster.ask(leader, "set", key=b"k", value=b"small")
    cluster.run_ms(1_000)

    assert not bulk_frames
