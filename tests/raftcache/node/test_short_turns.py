"""A turn whose input needs nothing but a reply or an acknowledgement skips the rules of Raft."""

from collections import Counter

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache.node.requests import read_queue
from tests.support.simulated_nodes import elected

LEASED = msgspec.structs.replace(
    CALM, read_lease="always", tick_ms=100, delay_us=(50, 100), disk_us=(200, 300)
)
"""Ticks are so rare that none falls among the requests of a test."""


@pytest.fixture
def leased():
    """Return a cluster just after a tick, its leader with a lease, and each node's whole turns."""
    cluster, leader, _ = elected(profile=LEASED)
    cluster.run_ms(1_000)
    assert cluster.ask(leader, "set", key="a", value="v")["ok"]
    assert cluster.ask(leader, "set", key="s", value="v", ttl_ms=5_000, sliding=True)["ok"]
    cluster.run_ms(1_000)
    process = cluster.process(leader)
    ticks = process.ticks
    cluster.run_until(lambda: process.ticks > ticks)
    cluster.ask(leader, "get", key="a")
    cluster.run_ms(1)
    whole = Counter()
    for process in cluster.running:

        def counted(now_us, process=process, real=process.server.raft.ready):
            whole[process.name] += 1
            return real(now_us)

        process.server.raft.ready = counted
    return cluster, leader, whole


@pytest.mark.parametrize("read", ["linearizable", "local"])
def test_a_read_of_one_key_takes_no_whole_turn(leased, read) -> None:
    cluster, leader, whole = leased

    reply = cluster.ask(leader, "get", key="a", read=read)

    assert reply["value"] == b"v"
    assert not whole[leader]


@pytest.mark.parametrize("read", ["linearizable", "local"])
def test_a_read_of_a_sliding_key_proposes_its_new_deadline_in_the_same_turn(leased, read) -> None:
    cluster, leader, _ = leased
    log = cluster.process(leader).server.raft.state.log
    before = log.last_index

    assert cluster.ask(leader, "get", key="s", read=read)["ok"]

    assert log.last_index == before + 1


def test_a_read_under_a_lease_waits_for_entries_that_are_committed(leased) -> None:
    cluster, leader, _ = leased
    raft = cluster.process(leader).server.raft
    cluster.request(leader, "set", key="a", value="new")
    cluster.run_until(lambda: raft.state.commit_index < raft.state.log.last_index)
    raft.pause_apply(paused=True)
    cluster.run_until(lambda: raft.state.commit_index > raft.state.last_applied)

    read = cluster.request(leader, "get", key="a")
    cluster.run_ms(1)
    assert not read.done
    raft.pause_apply(paused=False)
    cluster.run_until(lambda: read.done)

    assert read.reply["value"] == b"new"


def test_reads_under_a_lease_keep_the_limit_of_reply_bytes_per_turn(leased, monkeypatch) -> None:
    cluster, leader, _ = leased
    monkeypatch.setattr(read_queue, "REPLY_BYTES_PER_TURN", 1)
    counts = []
    cluster.watched["turned"] = [lambda _, effects: counts.append(len(effects.replies))]
    cluster.pause(leader)
    reads = [cluster.request(leader, "get", key="a") for _ in range(10)]
    cluster.run_ms(1)

    cluster.resume(leader)
    cluster.run_until(lambda: all(read.done for read in reads))

    assert max(counts) <= 2


def test_a_follower_acknowledges_a_durable_entry_without_a_whole_turn(leased) -> None:
    cluster, leader, whole = leased
    turns = Counter()
    cluster.watched["turn"] = [lambda process, _: turns.update([process.name])]

    assert cluster.ask(leader, "set", key="a", value="new")["ok"]

    assert any(turns[name] > whole[name] for name in cluster.names if name != leader)
