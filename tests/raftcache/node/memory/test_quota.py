"""A full cache evicts for every write that can fit, keeps a reserve, and says when it refuses."""

from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.gateway.api.prometheus import exposition
from raftcache.node.memory import admission, evictor, ledger, memory_alarms
from raftcache.node.requests import log_entries
from raftcache.raft.types import EntryKind
from raftcache.settings import Eviction
from raftcache.status import Status
from raftcache.store.model.commands import EvictByPolicy, decode_commands, may_rewrite
from tests.support.simulated_nodes import ready

from .full_cache import keys, limit, put, weight

TTL = {"ttl_ms": 10**9}


@pytest.fixture(autouse=True)
def _short_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(evictor, "EXAMINED_MAX", 50)
    monkeypatch.setattr(evictor, "SAMPLE_SIZE", 50)


def sets(prefix: bytes, count: int, size: int = 1, **fields: Any) -> list[dict[str, Any]]:
    return [
        {"op": "set", "key": b"%s%04d" % (prefix, number), "value": b"v" * size, **fields}
        for number in range(count)
    ]


def filled(policy: Eviction, *batches: list[dict[str, Any]]) -> tuple[SimulatedCluster, str, str]:
    """Return a cluster that these batches fill to the last byte, its leader and a follower."""
    cluster, leader, others = ready()
    for ops in batches:
        assert cluster.ask(leader, "batch", ops=ops)["ok"]
    limit(cluster, policy, weight(cluster, leader))
    return cluster, leader, others[0]


def together(cluster: SimulatedCluster, node: str, *requests: dict[str, Any]) -> list[Any]:
    """Let requests arrive in one turn, in order, and return their replies."""
    cluster.pause(node)
    calls = []
    for fields in requests:
        calls.append(cluster.request(node, **fields))
        cluster.run_ms(2)
    cluster.resume(node)
    cluster.run_until(lambda: all(call.done for call in calls))
    return [call.reply for call in calls]


def has_alarm(cluster: SimulatedCluster, node: str) -> bool:
    status = cluster.ask(node, "status")
    raised = any(alarm.startswith("over_quota:") for alarm in status["alarms"])
    assert b'raftcache_over_quota{node="n"} %d.0' % raised in exposition({"n": Status.of(status)})
    return raised


def session_of(cluster: SimulatedCluster, node: str) -> dict[str, Any]:
    return {"session": cluster.ask(node, "session_open", ttl_ms=3_600_000)["session"], "bind": True}


def test_metrics_count_the_alarm_of_a_node_that_lacks_never_evict() -> None:
    cluster, leader, others = ready()
    server = cluster.process(leader).server
    server.limits = msgspec.structs.replace(server.limits, never_evict=("redis/15/",))

    names = {"with": leader, "without": others[0]}
    text = exposition({key: Status.of(cluster.ask(name, "status")) for key, name in names.items()})

    assert b'raftcache_alarms{node="with"} 0.0' in text
    assert b'raftcache_alarms{node="without"} 1.0' in text


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lfu"])
@pytest.mark.parametrize(
    "write",
    [
        {"op": "set", "key": b"large", "value": b"v" * 100_000},
        {"op": "batch", "ops": sets(b"large", 10, 10_000)},
        {"op": "txn", "then": sets(b"large", 10, 10_000)},
        {"op": "group", "do": sets(b"large", 10, 10_000)},
        {"op": "append", "key": b"large", "value": b"v", "offset": 100_000},
    ],
    ids=lambda write: write["op"],
)
def test_a_large_write_evicts_small_keys_in_several_entries(policy: Eviction, write: Any) -> None:
    cluster, leader, follower = filled(policy, sets(b"small", 500, **TTL))
    size = weight(cluster, leader)

    assert cluster.ask(follower, **write)["ok"]

    assert size - 400 < weight(cluster, leader) <= size
    log = cluster.process(leader).server.raft.state.log.entries
    entries = [decode_commands(entry.data) for entry in log if entry.kind is EntryKind.COMMANDS]
    assert max(sum(type(one) is EvictByPolicy for one in entry) for entry in entries) < 60
    assert not has_alarm(cluster, leader)
    assert not has_alarm(cluster, follower)


def test_a_short_request_does_not_overfill_an_empty_cache_by_offsets_or_copies() -> None:
    cluster, leader, _ = ready()
    limit(cluster, "none", 100_000)
    gap = {"op": "append", "key": b"k", "value": b"v"}
    copies = [{"op": "copy", "key": b"k", "target": b"%d" % number} for number in range(3)]

    assert cluster.ask(leader, **gap, offset=100_000)["error"] == "over_quota"
    assert cluster.ask(leader, **gap, offset=30_000)["ok"]
    assert cluster.ask(leader, "group", do=copies)["error"] == "over_quota"
    assert cluster.ask(leader, "group", do=copies[:2])["ok"]


def copies_of(key: bytes, count: int) -> list[dict[str, Any]]:
    return [{"op": "copy", "key": key, "target": b"%d" % number} for number in range(count)]


@pytest.mark.parametrize(
    "first",
    [
        {"op": "set", "key": b"k", "value": b"v" * 20_000},
        {"op": "append", "key": b"k", "value": b"v" * 20_000},
        {"op": "append", "key": b"k", "value": b"v", "offset": 20_000},
        {"op": "copy", "key": b"old", "target": b"k"},
        {"op": "copy", "key": b"old", "target": b"k", "move": True},
    ],
    ids=["set", "append", "offset", "copy", "move"],
)
@pytest.mark.parametrize("place", ["request", "entry", "log"])
def test_copies_of_a_value_that_is_not_applied_yet_do_not_overfill_the_cache(
    first: Any, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, leader, _ = ready()
    limit(cluster, "none", 100_000)
    assert cluster.ask(leader, "set", key=b"old", value=b"v" * 20_000)["ok"]
    if place == "log":
        monkeypatch.setattr(log_entries, "ENTRY_WORK_MAX", 1)

    if place == "request":
        reply = cluster.ask(leader, "batch", ops=[first, *copies_of(b"k", 5)])
    else:
        _, reply = together(cluster, leader, first, {"op": "batch", "ops": copies_of(b"k", 5)})

    assert reply["error"] == "over_quota"
    assert weight(cluster, leader) <= 100_000
    again = [first] if place == "request" else []
    assert cluster.ask(leader, "batch", ops=[*again, *copies_of(b"k", 1)])["ok"]


def test_copies_of_a_moved_key_do_not_take_the_reserve_for_locks() -> None:
    cluster, leader, _ = filled("none", sets(b"old", 1, 500), sets(b"other", 1, 50_000))
    move = {"op": "copy", "key": b"old0000", "target": b"k", "move": True}

    assert cluster.ask(leader, "group", do=[move, *copies_of(b"k", 1)])["error"] == "over_quota"
    assert cluster.ask(leader, **move)["ok"]


@pytest.mark.parametrize(
    "edit",
    [
        {"op": "append", "key": b"k0000", "value": b""},
        {"op": "append", "key": b"k0000", "value": b"v", "offset": 0},
        {"op": "copy", "key": b"k0000", "target": b"other"},
    ],
    ids=["append", "offset", "copy"],
)
def test_the_bytes_that_appends_and_copies_rewrite_are_limited_per_request_and_entry(
    edit: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission, "REWRITTEN_BYTES_MAX", 10_000)
    monkeypatch.setattr(admission, "ENTRY_REWRITTEN_BYTES_MAX", 2_000)
    cluster, leader, _ = ready()
    write = sets(b"k", 1, 1_000)

    refusal = cluster.ask(leader, "group", do=write + [edit] * 11)
    assert (refusal["error"], refusal["applied"]) == ("too_large", "no")
    assert cluster.ask(leader, "group", do=write + [edit] * 10)["ok"]
    log = cluster.process(leader).server.raft.state.log
    before = log.last_index
    assert all(reply["ok"] for reply in together(cluster, leader, *[edit] * 5))

    entries = [log.entry(index).data for index in range(before + 1, log.last_index + 1)]
    counts = [sum(may_rewrite([one]) for one in decode_commands(data)) for data in entries]
    assert list(filter(None, counts)) == [2, 2, 1]


def test_writes_keep_their_order_while_sessions_are_renewed_at_once() -> None:
    cluster, leader, _ = filled("allkeys-lru", sets(b"small", 500))
    session = session_of(cluster, leader)["session"]

    large, small, renewed = together(
        cluster,
        leader,
        {"op": "set", "key": b"k", "value": b"v" * 50_000},
        {"op": "set", "key": b"k", "value": b"last"},
        {"op": "session_keepalive", "session": session},
    )

    assert renewed["store_rev"] < large["mod_rev"] < small["mod_rev"]


def test_concurrent_writes_that_exceed_the_cache_evict_each_other() -> None:
    cluster, leader, _ = filled("allkeys-lru", sets(b"small", 100))

    replies = together(cluster, leader, *sets(b"large", 6, 15_000))

    assert all(reply["ok"] for reply in replies)
    assert b"large0005" in keys(cluster, leader)


def test_a_write_evicts_a_key_that_a_later_write_of_its_turn_uses() -> None:
    cluster, leader, _ = filled("allkeys-lru", sets(b"old", 1, 5_000))

    replies = together(cluster, leader, *sets(b"new", 1, 4_000), *sets(b"old", 1))

    assert all(reply["ok"] for reply in replies)


def test_the_only_evictable_key_is_found_among_bound_keys() -> None:
    cluster, leader, _ = ready()
    bound = session_of(cluster, leader)
    assert cluster.ask(leader, "batch", ops=sets(b"bound", 900, **bound))["ok"]
    assert put(cluster, leader, b"old")["ok"]
    limit(cluster, "allkeys-lru", weight(cluster, leader))

    assert put(cluster, leader, b"new")["ok"]
    assert b"old" not in keys(cluster, leader)


@pytest.mark.parametrize("over", [0, 1])
def test_a_write_is_refused_only_if_all_evictions_are_too_few(over: int) -> None:
    """Nothing is evicted for a write that is refused."""
    cluster, leader, _ = filled("volatile-lru", sets(b"stays", 50), sets(b"timed", 50, **TTL))
    evictable = 50 * (192 + 16 + len(b"timed0000v"))

    reply = cluster.ask(leader, "set", key=b"k", value=b"v" * (evictable - 193 + over))

    assert reply.get("error") == ("over_quota" if over else None)
    assert len(keys(cluster, leader)) == (100 if over else 51)
    assert has_alarm(cluster, leader)


def test_a_write_that_waits_beyond_its_deadline_is_not_applied() -> None:
    cluster, leader, _ = filled("allkeys-lru", sets(b"small", 1_000))

    reply = cluster.ask(leader, "set", key=b"large", value=b"v" * 196_000, timeout_ms=1)

    assert (reply["error"], reply["applied"]) == ("overloaded", "no")
    assert put(cluster, leader, b"next")["ok"]
    assert b"large" not in keys(cluster, leader)


@pytest.mark.parametrize("policy", ["volatile-lru", "none"])
@pytest.mark.parametrize("divisor", [1, 2], ids=["full", "lowered"])
def test_locks_have_a_bounded_reserve(policy: Eviction, divisor: int) -> None:
    cluster, leader, follower = filled(policy, sets(b"stays", 300))
    size = weight(cluster, leader)
    limit(cluster, policy, size // divisor)
    bound = session_of(cluster, follower)

    fence = {"key": b"lock", "create_rev": put(cluster, follower, b"lock", **bound)["mod_rev"]}
    assert cluster.ask(follower, "set", key=b"holder", value=b"lock", fence=fence)["ok"]
    assert put(cluster, follower, b"data", fence=fence)["error"] == "over_quota"
    assert cluster.ask(follower, **sets(b"data", 1, 1025, **bound)[0])["error"] == "over_quota"
    mixed = [*sets(b"lock", 1, **bound), *sets(b"data", 1)]
    assert cluster.ask(follower, "batch", ops=mixed)["error"] == "over_quota"
    outcomes = [cluster.ask(follower, **one)["ok"] for one in sets(b"lock", 40, 1, **bound)]

    assert all(outcomes[:10])
    assert not outcomes[-1]
    assert weight(cluster, leader) <= size + size // divisor // 8 + 300


def test_quota_alarm_is_on_every_node_until_there_is_space() -> None:
    cluster, leader, follower = filled("volatile-lru", sets(b"stays", 100))
    cluster.run_until(cluster.is_settled)
    assert has_alarm(cluster, leader)
    assert has_alarm(cluster, follower)

    assert cluster.ask(leader, "batch", ops=sets(b"stays", 3))["ok"]
    for number in range(3):
        assert cluster.ask(leader, "expire", key=b"stays%04d" % number, **TTL)["ok"]
    cluster.run_until(cluster.is_settled)

    assert not has_alarm(cluster, leader)
    assert not has_alarm(cluster, follower)


def test_the_alarm_for_a_large_write_ends_when_none_follows(monkeypatch: Any) -> None:
    monkeypatch.setattr(memory_alarms, "ALARM_MS", 500)
    cluster, leader, _ = filled("volatile-lru", sets(b"stays", 100), sets(b"timed", 5, **TTL))

    assert cluster.ask(leader, "set", key=b"k", value=b"v" * 5_000)["error"] == "over_quota"
    assert has_alarm(cluster, leader)
    cluster.run_ms(600)
    assert not has_alarm(cluster, leader)


def test_a_value_larger_than_the_cache_raises_no_alarm() -> None:
    cluster, leader, _ = filled("allkeys-lru", sets(b"small", 10))

    reply = cluster.ask(leader, "set", key=b"k", value=b"v" * 5_000)

    assert "more than the whole cache" in reply["message"]
    assert len(keys(cluster, leader)) == 10
    assert not has_alarm(cluster, leader)


def test_the_alarm_starts_when_a_small_key_no_longer_fits() -> None:
    cluster, leader, _ = filled("none", sets(b"stays", 10))

    for missing in (0, 1):
        limit(cluster, "none", weight(cluster, leader) + memory_alarms.SMALL_KEY_BYTES - missing)
        assert has_alarm(cluster, leader) == missing


def test_a_cache_above_its_limit_accepts_writes_that_add_nothing() -> None:
    cluster, leader, _ = filled("none", sets(b"stays", 10, 2))
    limit(cluster, "none", 500)

    replies = [cluster.ask(leader, **sets(b"stays", 1, size)[0]) for size in (2, 1, 2)]

    assert [reply.get("error") for reply in replies] == [None, None, "over_quota"]


def test_the_reserve_for_locks_is_an_eighth_of_the_cache_up_to_8_mib() -> None:
    assert [ledger.reserve_bytes(size) for size in (800, 2**30)] == [100, 8 * 2**20]
