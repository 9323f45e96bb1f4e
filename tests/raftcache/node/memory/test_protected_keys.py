"""Keys under the prefixes of `cache.never_evict` are neither evicted nor counted as evictable."""

from random import Random

import msgspec
import pytest

from raftcache.store.apply import flushes
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from tests.support.simulated_nodes import ready

from .full_cache import POLICIES, keys, limit, put, weight

HOUR_MS = 3_600_000


def protect(cluster, *prefixes):
    for process in cluster.running:
        process.server.limits = msgspec.structs.replace(process.server.limits, never_evict=prefixes)


@pytest.mark.parametrize("policy", POLICIES)
def test_other_keys_make_room_and_then_writes_are_refused(policy):
    cluster, leader, _ = ready()
    protect(cluster, "jobs/")
    for number in range(10):
        put(cluster, leader, b"jobs/%02d" % number, HOUR_MS)
        put(cluster, leader, b"page/%02d" % number, HOUR_MS)
    limit(cluster, policy, weight(cluster, leader))

    replies = [put(cluster, leader, b"jobs/%02d" % number, HOUR_MS) for number in range(10, 21)]

    assert [reply["ok"] for reply in replies] == [True] * 9 + [False] * 2
    assert replies[-1]["error"] == "over_quota"
    assert "cache.never_evict" in replies[-1]["message"]
    assert keys(cluster, leader)[:-1] == [b"jobs/%02d" % number for number in range(19)]
    assert cluster.ask(leader, "status")["sizes"]["evictable_bytes"] == weight(cluster, leader) / 20
    assert cluster.ask(leader, "status")["recent_evictions"] == 9


def test_changed_setting_applies_to_the_keys_that_exist():
    cluster, leader, _ = ready()
    for key in (b"a/1", b"a/2", b"b/1", b"c/1"):
        put(cluster, leader, key)

    for prefixes, left in ((["a/", "b/"], [b"a/1", b"a/2", b"b/1"]), (["b/"], [b"b/1"]), ([], [])):
        protect(cluster, *prefixes)
        limit(cluster, "allkeys-lru", 1)
        cluster.run_ms(1_000)
        assert keys(cluster, leader) == left


@pytest.mark.parametrize("seed", range(5))
def test_totals_follow_every_change_while_the_keys_are_counted(seed, monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    random, store = Random(seed), StateMachine()
    table = store.keyspace.table
    ends = (b"", b"1", b"2", b"3", b"~pinned")
    names = [start + end for start in (b"a", b"ab", b"b", b"c") for end in ends]
    store.apply(1, c.encode_commands([c.RaiseVersion(c.COMMAND_VERSION)], 0))
    store.apply(2, c.encode_commands([c.OpenSession(HOUR_MS)], 0))
    prefixes, checks = (), 0

    for now_ms in range(1, 400):
        key = random.choice(names)
        changes = [
            [c.Set(name, b"x" * now_ms) for name in random.choices(names, k=9)],
            [c.SetExpiring(name, b"y", 20) for name in random.choices(names, k=9)],
            [c.SetWithOptions(key, b"", HOUR_MS, False, 1)],
            [c.Expire(key, random.choice([None, 9]))],
            [c.Delete(key)],
            [c.Flush(b"a", b"b", "bound")] if now_ms % 5 == 0 else [],
        ]
        store.apply(store.last_applied + 1, c.encode_commands(random.choice(changes), now_ms))
        if now_ms % 25 == 1:
            prefixes = tuple(random.sample([b"a", b"ab", b"b1", b"c"], 2))
        table.protect(prefixes, 2)

        if not table.protected.uncounted:
            checks += 1
            keys, _ = store.keyspace.read_after(None, 100)
            records = zip(keys, map(table.get, keys), strict=True)
            sizes = [
                (store.keyspace.size_of(key, record), record.deadline_ms)
                for key, record in records
                if key.startswith(prefixes) and not record.session
                if record.deadline_ms or not key.endswith(b"~pinned")
            ]
            assert table.protected_bytes(timed=False) == sum(size for size, _ in sizes)
            assert table.protected_bytes(timed=True) == sum(size for size, end in sizes if end)
    assert checks > 200
