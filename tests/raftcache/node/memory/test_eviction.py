"""Eviction from a full cache."""

from collections import Counter
from random import Random

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.raft.types import EntryKind
from raftcache.settings import Eviction
from raftcache.store.model.commands import EvictByPolicy, decode_commands
from tests.support.simulated_nodes import ready

from .full_cache import CACHE_BYTES, POLICIES, VALUE, keys, limit, put, weight


def put_all(cluster, node, pattern, count, **fields) -> bool:
    """Set numbered keys in batches of ten; return whether all were accepted."""
    ops = [{"op": "set", "key": pattern % n, "value": VALUE, **fields} for n in range(count)]
    return all(cluster.ask(node, "batch", ops=ops[n : n + 10])["ok"] for n in range(0, count, 10))


def full(eviction: Eviction) -> tuple[SimulatedCluster, str, str]:
    """Return a cluster with more keys than fit, its leader and another node."""
    cluster, leader, others = ready()
    limit(cluster, eviction)
    assert put_all(cluster, leader, b"%04d", 300, ttl_ms=10**9)
    return cluster, leader, others[0]


@pytest.mark.parametrize("eviction", POLICIES)
def test_eviction_removes_old_keys_to_fit_new_writes(eviction: Eviction) -> None:
    cluster, leader, other = full(eviction)

    cluster.run_until(cluster.is_settled)

    assert CACHE_BYTES * 0.9 <= weight(cluster, leader) <= CACHE_BYTES
    assert len(set(cluster.digests().values())) == 1
    left = keys(cluster, other)
    assert b"0299" in left
    ages = Counter(int(key) // 100 for key in left)
    assert ages[2] > 80, "the last ones stay"
    assert ages[0] < 60, "and the first ones go"
    status = cluster.ask(other, "status")
    assert status["counts"]["evictions"] == 300 - len(left)
    assert status["sizes"]["bytes_max"] == CACHE_BYTES
    assert status["eviction"] == cluster.process(other).server.limits.eviction


@pytest.mark.parametrize(
    ("eviction", "count"), [("none", 0), *zip(POLICIES, [1, 2, 1, 2], strict=True)]
)
def test_status_has_the_memory_that_eviction_can_free(eviction: Eviction, count: int) -> None:
    cluster, leader, _ = ready()
    limit(cluster, eviction)
    expected = [0]
    for key, ttl_ms in ((b"expires", 10**9), (b"stays", None)):
        assert put(cluster, leader, key, ttl_ms)["ok"]
        expected.append(weight(cluster, leader))

    assert cluster.ask(leader, "status")["sizes"]["evictable_bytes"] == expected[count]


@pytest.mark.parametrize("over", [0, 1])
def test_eviction_starts_only_above_the_exact_memory_limit(over: int) -> None:
    cluster, leader, _ = ready()
    for number in range(20):
        assert put(cluster, leader, b"%04d" % number)["ok"]
    limit(cluster, "allkeys-lru", weight(cluster, leader) - over)
    cluster.run_until(lambda: cluster.process(leader).server.key_count == 20 - over)
    for number in range(20, 50):
        assert cluster.ask(leader, "delete", key=keys(cluster, leader)[0])["ok"]

        assert put(cluster, leader, b"%04d" % number)["ok"]

        assert len(keys(cluster, leader)) == 20 - over
    assert cluster.ask(leader, "status")["counts"]["evictions"] == over


def test_eviction_shares_the_entry_of_the_write_that_needs_the_space() -> None:
    cluster, leader, _ = full("allkeys-lru")
    log = cluster.process(leader).server.raft.state.log.entries
    entries = [decode_commands(e.data) for e in log if e.kind is EntryKind.COMMANDS]
    evicting = [entry for entry in entries if any(isinstance(one, EvictByPolicy) for one in entry)]

    assert len(evicting) > 8
    for entry in evicting:
        *evicted, last = entry
        assert all(isinstance(one, EvictByPolicy) for one in evicted)
        assert not isinstance(last, EvictByPolicy)


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["volatile-lru", "volatile-lfu"])
def test_only_keys_with_a_deadline_are_volatile(eviction: Eviction) -> None:
    cluster, leader, _ = full(eviction)
    assert put_all(cluster, leader, b"stays%03d", 100)
    assert put_all(cluster, leader, b"later%03d", 200, ttl_ms=10**9)

    left = keys(cluster, leader)

    assert sum(key.startswith(b"stays") for key in left) == 100


@pytest.mark.parametrize("eviction", ["volatile-lru", "volatile-lfu", "none"])
def test_write_is_refused_if_no_key_is_evictable(eviction: Eviction) -> None:
    cluster, leader, (other, _) = ready()
    assert put_all(cluster, leader, b"%04d", 10)
    limit(cluster, eviction, weight(cluster, leader))

    refused = put(cluster, other, b"new")
    batch = cluster.ask(other, "batch", ops=[{"op": "set", "key": b"x", "value": VALUE}])

    for reply in (refused, batch):
        assert (reply["error"], reply["applied"]) == ("over_quota", "no")
        assert "cache.max_bytes" in reply["message"]
    assert len(keys(cluster, leader)) == 10
    assert cluster.ask(other, "get", key=b"0000")["found"]
    assert cluster.ask(other, "set", key=b"0000", value=b"shorter")["ok"]
    assert cluster.ask(other, "expire", key=b"0001", ttl_ms=10**6)["ok"]
    assert cluster.ask(other, "delete_range", start=b"0002", end=b"0004")["deleted"] == 2
    assert put(cluster, other, b"new")["ok"]


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "follower"])
@pytest.mark.parametrize("eviction", ["allkeys-lru", "allkeys-lfu"])
def test_recently_read_keys_are_not_evicted(who: str, eviction: Eviction) -> None:
    cluster, leader, others = ready()
    limit(cluster, eviction)
    node = leader if who == "leader" else others[0]
    put_all(cluster, leader, b"hot%02d", 20)
    put_all(cluster, leader, b"cold%02d", 20)
    reads = [{"op": "get", "key": b"hot%02d" % number} for number in range(20)]
    for number in range(20):
        put_all(cluster, leader, b"%02d-%%d" % number, 30)
        cluster.ask(node, "batch", ops=reads)

    left = keys(cluster, leader)

    assert sum(key.startswith(b"hot") for key in left) >= 18
    assert sum(key.startswith(b"cold") for key in left) <= 4
    assert len(left) > 200


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["allkeys-lru", "allkeys-lfu"])
def test_session_bound_keys_are_never_evicted(eviction: Eviction) -> None:
    cluster, leader, _ = ready()
    limit(cluster, eviction)
    session = cluster.ask(leader, "session_open", ttl_ms=3_600_000)["session"]
    for number in range(100):
        put(cluster, leader, b"bound%03d" % number, 10**8, session=session, bind=True)
    assert put_all(cluster, leader, b"%04d", 400)

    assert sum(key.startswith(b"bound") for key in keys(cluster, leader)) == 100

    replies = [
        put(cluster, leader, b"bound%03d" % number, session=session, bind=True)
        for number in range(100, 300)
    ]
    assert replies[0]["ok"]
    assert replies[-1]["error"] == "over_quota"
    assert cluster.ask(leader, "status")["sizes"]["evictable_bytes"] < CACHE_BYTES // 10
    assert weight(cluster, leader) <= CACHE_BYTES + CACHE_BYTES // 8


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["volatile-lru", "volatile-lfu"])
def test_keys_that_stop_expiring_after_they_were_sampled_are_not_evicted(
    eviction: Eviction,
) -> None:
    cluster, leader, _ = full(eviction)
    sampled = list(cluster.process(leader).server.maintenance.usage.candidates)
    assert sampled
    for key in sampled:
        assert cluster.ask(leader, "expire", key=key, ttl_ms=None)["found"]

    for number in range(20):
        assert put(cluster, leader, b"new%02d" % number, 10**9)["ok"]

    assert set(sampled) <= set(keys(cluster, leader))


def test_conditional_write_never_evicts_the_key_of_its_condition() -> None:
    cluster, leader, _ = ready()
    limit(cluster, "allkeys-lru", 2_000)
    revs = [put(cluster, leader, b"%d" % number)["mod_rev"] for number in range(4)]
    assert revs == [1, 2, 3, 4]

    for size in range(200, 1_200, 100):
        [record] = [cluster.ask(leader, "get", key=b"3")]
        reply = cluster.ask(
            leader, "set", key=b"3", value=b"v" * size, if_mod_rev=record["mod_rev"]
        )
        assert reply["ok"], reply
    assert len(keys(cluster, leader)) < 4


def test_write_of_the_least_recently_used_key_evicts_another_key() -> None:
    cluster, leader, _ = ready()
    for key in (b"old", b"new"):
        put(cluster, leader, key)
        cluster.run_ms(2_000)
    limit(cluster, "allkeys-lru", weight(cluster, leader) + 10)

    reply = cluster.ask(leader, "set", key=b"old", value=VALUE + b"v" * 50, if_mod_rev=1)

    assert reply["ok"]
    assert keys(cluster, leader) == [b"old"]


def test_key_is_not_evicted_for_its_own_write() -> None:
    cluster, leader, _ = ready()
    put(cluster, leader, b"only")
    limit(cluster, "allkeys-lru", weight(cluster, leader) + 10)

    reply = cluster.ask(leader, "set", key=b"only", value=VALUE + VALUE, if_mod_rev=1)

    assert reply["error"] == "over_quota"
    assert keys(cluster, leader) == [b"only"]


def test_lowered_memory_limit_is_reached_without_refusing_writes() -> None:
    cluster, leader, other = full("allkeys-lru")
    limit(cluster, "allkeys-lru", CACHE_BYTES // 4)

    for number in range(10):
        assert put(cluster, leader, b"new%d" % number)["ok"]

    assert weight(cluster, other) <= CACHE_BYTES // 4


@pytest.mark.slow
def test_new_leader_evicts_by_write_recency_from_replicated_state() -> None:
    cluster, leader, other = full("allkeys-lru")
    cluster.kill(leader)
    cluster.elect()
    limit(cluster, "allkeys-lru")
    before = keys(cluster, other)

    for number in range(50):
        assert put(cluster, other, b"new%03d" % number)["ok"]

    gone = sorted(set(before) - set(keys(cluster, other)))
    assert len(gone) >= 35
    assert sum(key in before[: len(before) // 2] for key in gone) > len(gone) * 0.8


def test_writes_of_one_turn_share_the_remaining_quota() -> None:
    cluster, leader, _ = ready()
    assert put(cluster, leader, b"0000")["ok"]
    one = weight(cluster, leader)
    limit(cluster, "none", 6 * one)

    cluster.pause(leader)
    calls = [cluster.request(leader, "set", key=b"%04d" % n, value=VALUE) for n in range(1, 10)]
    cluster.run_ms(10)
    cluster.resume(leader)
    cluster.run_until(lambda: all(call.done for call in calls))

    assert Counter(call.outcome for call in calls) == {"ok": 5, "over_quota/no": 4}
    assert weight(cluster, leader) == 6 * one


def test_uncommitted_writes_count_against_the_quota() -> None:
    cluster, leader, _ = ready()
    for number in range(10):
        put(cluster, leader, b"old%d" % number)
    room = weight(cluster, leader) // 10 * 3 // 2
    limit(cluster, "none", weight(cluster, leader) + room)
    log = cluster.process(leader).server.raft.state.log
    end = log.last_index

    first = cluster.request(leader, "set", key=b"new0", value=VALUE)
    cluster.run_until(lambda: log.last_index > end)
    second = cluster.request(leader, "set", key=b"new1", value=VALUE)
    cluster.run_until(lambda: first.done and second.done)

    assert first.reply["ok"]
    assert second.reply["error"] == "over_quota"


def test_reads_are_counted_by_the_node_that_answers() -> None:
    cluster, leader, others = ready()
    put(cluster, leader, b"a", 50)

    for key in (b"a", b"a", b"b"):
        cluster.ask(others[0], "get", key=key)
    cluster.run_ms(200)

    counts = {node: cluster.ask(node, "status")["counts"] for node in (leader, *others)}
    assert counts[others[0]] == {"hits": 2, "misses": 1, "expiries": 1, "evictions": 0}
    assert counts[leader] == {"hits": 0, "misses": 0, "expiries": 1, "evictions": 0}


@pytest.mark.parametrize("eviction", [*POLICIES, "none"])
@pytest.mark.slow
def test_pinned_keys_are_never_evicted(eviction: Eviction) -> None:
    """When they fill the cache, a write is refused instead of waiting for evictions."""
    cluster, leader, _ = ready()
    limit(cluster, eviction)
    pinned = [b"%03d~pinned" % number for number in range(220)]
    assert put_all(cluster, leader, b"%03d~pinned", 190)
    assert put_all(cluster, leader, b"%04d", 100, ttl_ms=10**9) or eviction == "none"

    replies = {key: put(cluster, leader, key) for key in pinned[190:]}

    assert replies[pinned[-1]]["error"] == "over_quota"
    written = [key for key in pinned if key not in replies or replies[key]["ok"]]
    assert [key for key in keys(cluster, leader) if key in pinned] == written
    assert weight(cluster, leader) <= CACHE_BYTES


@pytest.mark.parametrize("eviction", POLICIES)
def test_key_with_a_time_to_live_is_not_pinned(eviction: Eviction) -> None:
    cluster, leader, _ = ready()
    limit(cluster, eviction)

    assert put_all(cluster, leader, b"%03d~pinned", 300, ttl_ms=10**9)


@pytest.mark.slow
def test_evictable_bytes_leave_out_pinned_keys_after_every_kind_of_change() -> None:
    cluster, leader, _ = ready()
    limit(cluster, "allkeys-lru")
    session = cluster.ask(leader, "session_open", ttl_ms=3_600_000)["session"]
    names, draw = [b"%d~pinned" % number for number in range(4)] + [b"plain"], Random(1)
    lifetimes = [{}, {}, {"ttl_ms": 10**9}]
    for _ in range(120):
        key, value = draw.choice(names), b"v" * draw.randrange(50)
        sets = [{"op": "set", "key": k, "value": value, **draw.choice(lifetimes)} for k in names]
        op, fields = draw.choice(
            [
                ("batch", {"ops": sets}),
                ("set", {"key": key, "value": value, **draw.choice(lifetimes)}),
                ("set", {"key": key, "value": value, "session": session, "bind": True}),
                ("expire", {"key": key, "ttl_ms": draw.choice([None, 10**9])}),
                ("delete", {"key": key}),
            ]
        )
        assert cluster.ask(leader, op, **fields)["ok"]

        store = cluster.process(leader).server.store
        expected = sum(
            store.record_bytes(one, len(record.value), timed=bool(record.deadline_ms))
            for one in names
            if (record := store.find(one)) and not record.session
            if record.deadline_ms or one == b"plain"
        )
        assert cluster.ask(leader, "status")["sizes"]["evictable_bytes"] == expected


def test_reads_within_the_log_are_counted_once() -> None:
    cluster, leader, others = ready()
    reads = [{"op": "get", "key": key} for key in (b"a", b"a", b"b")]

    cluster.ask(others[0], "batch", ops=[{"op": "set", "key": b"a", "value": b""}, *reads])
    cluster.run_ms(200)

    counts = [cluster.ask(node, "status")["counts"] for node in (leader, *others)]
    assert [sum(one[name] for one in counts) for name in ("hits", "misses")] == [2, 1]


@pytest.mark.slow
def test_expiring_keys_are_counted_by_redis_database_after_every_kind_of_change() -> None:
    cluster, leader, _ = ready()
    random = Random(1)
    keys = [b"redis/%b/%d" % (name, n) for name in (b"1", b"10", b"16", b"1x") for n in range(3)]

    for _ in range(60):
        chosen, ttl_ms = random.sample(keys, random.choice([1, 5])), random.choice([30, 10**6])
        change = random.choice(
            [
                {"op": "set", "value": b""},
                {"op": "set", "value": b"", "ttl_ms": ttl_ms},
                {"op": "expire", "ttl_ms": ttl_ms},
                {"op": "expire", "ttl_ms": None},
                {"op": "delete"},
            ]
        )
        cluster.ask(leader, "batch", ops=[{**change, "key": key} for key in chosen])
        cluster.run_ms(100)

        found = {row[0]: row[1:] for row in cluster.ask(leader, "status")["redis_expiring"]}
        for number in (1, 10):
            items = cluster.ask(leader, "range", prefix=b"redis/%d/" % number)["items"]
            times = [item["ttl_ms"] for item in items if item.get("ttl_ms")]
            mean = pytest.approx(sum(times) / max(1, len(times)), abs=100)
            assert found.pop(number, [0, 0]) == [len(times), mean]
        assert not found
