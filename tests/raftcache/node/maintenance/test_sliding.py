"""Sliding times to live."""

from typing import Any

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.maintenance import ttl_refresh as module
from raftcache.node.maintenance.ttl_refresh import TOUCHES_MAX
from raftcache.raft.types import EntryKind
from raftcache.store.model.commands import Touch, decode_commands
from tests.support.simulated_nodes import lose, ready

TTL_MS = 2_000


def put(cluster: SimulatedCluster, node: str, *keys: bytes, ttl_ms: int = TTL_MS) -> None:
    ops = [
        {"op": "set", "key": key, "value": b"v", "ttl_ms": ttl_ms, "sliding": True} for key in keys
    ]
    reply = cluster.ask(node, "batch", ops=ops)
    assert all(result["ok"] for result in reply["results"]), reply


def touches(cluster: SimulatedCluster, node: str) -> list[list[Touch]]:
    """Return the keys that each entry of a node's log touches."""
    found = [
        [one for one in decode_commands(entry.data) if isinstance(one, Touch)]
        for entry in cluster.process(node).server.raft.state.log.entries
        if entry.kind is EntryKind.COMMANDS
    ]
    return [one for one in found if one]


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "follower"])
@pytest.mark.parametrize("how", ["get", "local", "batch", "txn"])
def test_sliding_key_is_extended_by_reads_and_expires_when_idle(who: str, how: str) -> None:
    cluster, leader, others = ready()
    node = leader if who == "leader" else others[0]
    put(cluster, leader, b"read", b"idle")

    for _ in range(4):
        cluster.run_ms(TTL_MS // 2)
        get: dict[str, Any] = {"op": "get", "key": b"read"}
        if how == "batch":
            found = cluster.ask(node, "batch", ops=[get])["results"][0]
        elif how == "txn":
            found = cluster.ask(node, "txn", then=[get])["results"][0]
        else:
            read = "local" if how == "local" else "linearizable"
            found = cluster.ask(node, **get, read=read)
        assert found["found"], "it was read in time"
    cluster.run_ms(100)
    page = cluster.ask(node, "range", prefix=b"", keys_only=True)
    assert [item["key"] for item in page["items"]] == [b"read"]

    cluster.run_ms(TTL_MS + 200)
    assert cluster.ask(node, "get", key=b"read")["found"] is False


def test_sliding_key_expires_at_most_a_tenth_of_its_ttl_early() -> None:
    cluster, leader, _ = ready()
    put(cluster, leader, b"a")
    for pause_ms in (190, 205, 1_990, 150, 1_840, 1_790, 10, 195):
        cluster.run_ms(pause_ms)
        assert cluster.ask(leader, "get", key=b"a")["found"]

    cluster.run_ms(TTL_MS - TTL_MS // 10 - 20)
    page = cluster.ask(leader, "range", prefix=b"")
    assert page["count"] == 1
    cluster.run_until(lambda: cluster.process(leader).server.store.key_count == 0)


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "follower"])
def test_constantly_read_sliding_key_costs_ten_entries_per_ttl(who: str) -> None:
    cluster, leader, others = ready()
    node = leader if who == "leader" else others[0]
    put(cluster, leader, b"a")
    begun_ms = cluster.scheduler.now_ms

    while cluster.scheduler.now_ms < begun_ms + 2 * TTL_MS:
        cluster.ask(node, "get", key=b"a")
        cluster.run_ms(20)

    assert 10 <= len(touches(cluster, leader)) <= 21


def test_touches_of_many_sliding_keys_share_entries() -> None:
    cluster, leader, _ = ready()
    keys = [b"%04d" % number for number in range(900)]
    put(cluster, leader, *keys)
    put(cluster, leader, *[b"x" + key for key in keys])
    cluster.run_ms(TTL_MS // 4)

    for prefix in (b"", b"x"):
        cluster.ask(leader, "batch", ops=[{"op": "get", "key": prefix + key} for key in keys])
    cluster.run_ms(300)

    sizes = [len(entry) for entry in touches(cluster, leader)]
    assert sum(sizes) == 1_800
    assert max(sizes) <= TOUCHES_MAX
    assert len(sizes) <= 4


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "follower"])
def test_sliding_keys_beyond_the_touch_limit_of_one_entry_are_extended(
    who: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, most in {"TOUCHES_MAX": 2, "WAITING_MAX": 7, "REPORTED_MAX": 5}.items():
        monkeypatch.setattr(module, name, most)
    cluster, leader, others = ready()
    node = leader if who == "leader" else others[0]
    read = [b"%d" % number for number in range(7)]
    put(cluster, leader, *read, b"idle")

    for _ in range(12):
        cluster.run_ms(TTL_MS // 3)
        cluster.ask(node, "batch", ops=[{"op": "get", "key": key} for key in read])

    page = cluster.ask(leader, "range", prefix=b"", keys_only=True)
    assert [item["key"] for item in page["items"]] == read
    assert {len(entry) for entry in touches(cluster, leader)} <= {1, 2}


def test_new_leader_extends_sliding_keys_from_follower_read_reports() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a")
    cluster.kill(leader)
    cluster.elect()

    for _ in range(5):
        cluster.run_ms(TTL_MS // 2)
        assert cluster.ask(others[1], "get", key=b"a")["found"]


def test_lost_read_report_of_a_follower_is_sent_again() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a")
    lose(cluster, lambda _source, _target, frame: bool(frame.keys_read))
    for _ in range(5):
        cluster.run_ms(TTL_MS // 8)
        cluster.ask(others[0], "get", key=b"a")
    lose(cluster, lambda *_: False)

    for _ in range(6):
        cluster.run_ms(TTL_MS // 4)
        assert cluster.ask(others[0], "get", key=b"a")["found"]
