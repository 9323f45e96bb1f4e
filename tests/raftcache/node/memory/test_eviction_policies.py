"""Which keys the policies keep, with the store and the evictor of a node but without a cluster."""

from functools import lru_cache
from itertools import accumulate
from random import Random

import pytest

from benchmarks.peers.local_cache import LocalCache, key_of
from raftcache.node.memory import eviction_lfu, eviction_lru
from raftcache.node.memory.eviction_lfu import LfuEstimate
from raftcache.node.memory.eviction_lru import LruEstimate
from raftcache.settings import MIB
from raftcache.store.model.commands import Set
from tests.support.effort import thinned

VALUE = bytes(100)
KEYS = 300


def cache(policy="allkeys-lfu", keys=KEYS):
    return LocalCache(policy, keys * Set(key_of(0), VALUE).growth(LocalCache("none", 0).store))


def misses(local, trace):
    return local.replay((key_of(number), VALUE) for number in trace)


def exact_lru_misses(trace):
    read = lru_cache(KEYS)(key_of)
    for number in trace:
        read(number)
    return read.cache_info().misses


def zipf(count, seed=1):
    weights = list(accumulate(rank**-0.9 for rank in range(1, 3_001)))
    return Random(seed).choices(range(3_000), cum_weights=weights, k=count)


def recent(count):
    """Return requests for which only the age of a key matters."""
    random = Random(1)
    return [10_000 + position // 4 - int(random.expovariate(1 / 120)) for position in range(count)]


TRACES = {
    "skewed": (zipf(15_000), 0.9),
    "scans": ([n if i % 3_000 < 2_000 else 10_000 + i for i, n in enumerate(zipf(15_000))], 0.95),
    "loop": (list(range(KEYS * 3 // 2)) * 30, 0.5),
    "shifting": ([n + i // 5_000 * 10_000 for i, n in enumerate(zipf(15_000))], 0.98),
    "recent": (recent(15_000), 1.03),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", thinned(list(TRACES)))
def test_lfu_adapts_to_the_traffic(name):
    trace, share_of_lru = TRACES[name]

    assert misses(cache(), trace) <= share_of_lru * exact_lru_misses(trace)


@pytest.mark.slow
def test_lru_is_close_to_exact_lru_in_a_cache_that_is_sampled():
    trace = [number for n in recent(6_000) for number in (n, -n)]
    read = lru_cache(2 * KEYS)(key_of)
    for number in trace:
        read(number)

    assert misses(cache("allkeys-lru", 2 * KEYS), trace) <= 1.08 * read.cache_info().misses


@pytest.mark.slow
def test_a_new_leader_begins_no_worse_than_lru_and_soon_recovers():
    lru, steady, changed = caches = cache("allkeys-lru"), cache(), cache()
    for local in caches:
        misses(local, zipf(8_000))

    changed.change_leader()

    first = {local: misses(local, zipf(10 * KEYS, seed=2)) for local in caches}
    assert first[changed] <= first[lru]
    later = zipf(10 * KEYS, seed=3)
    assert misses(changed, later) <= 1.1 * misses(steady, later)


@pytest.mark.slow
def test_lfu_keeps_keys_that_were_read_often_during_a_long_scan():
    local, hot = cache(), range(30)
    misses(local, list(hot) * 10)

    misses(local, range(1_000, 1_000 + 10 * KEYS))

    assert misses(local, hot) == 0


@pytest.mark.slow
def test_lfu_prefers_many_small_keys_to_a_large_one_that_is_used_as_often():
    local, random = cache(), Random(1)
    small, large = range(KEYS * 2 // 3), range(1_000, 1_030)
    requests = [(key_of(n), VALUE) for n in small] + [(key_of(n), bytes(10_000)) for n in large]

    local.replay(random.choices(requests, k=5_000))

    assert sum(local.store.find(key_of(n)) is None for n in small) < len(small) // 10


def test_a_key_that_is_read_after_it_was_sampled_is_not_evicted():
    local = cache("allkeys-lru")
    misses(local, range(KEYS + 1))

    assert misses(local, [1, KEYS + 1, 1]) == 1
    assert local.store.find(key_of(2)) is None


def test_lru_knows_the_last_reads_of_two_generations(monkeypatch):
    monkeypatch.setattr(eviction_lru, "GENERATION_KEYS", 2)
    estimate = LruEstimate()
    for rev, key in enumerate([b"a", b"b", b"c", b"d", b"e"], 10):
        estimate.on_reads([key], rev)

    written = (5, 1, b"written")
    for key, is_known in ((b"b", False), (b"c", True), (b"e", True)):
        assert (estimate.least_useful([(1, 1, key), written]) == [written]) is is_known


@pytest.mark.parametrize("epoch_max", [eviction_lfu.EPOCH_MAX, 700])
@pytest.mark.parametrize("table_bytes", [4_096, MIB])
def test_lfu_finds_unused_keys_after_its_table_and_its_epochs_have_overflowed(
    monkeypatch, table_bytes, epoch_max
):
    monkeypatch.setattr(eviction_lfu, "EPOCH_MAX", epoch_max)
    estimate = LfuEstimate(table_bytes)
    for start in range(0, 20_000, 10):
        estimate.on_uses([key_of(n) for n in range(start, start + 10)], are_reads=False)
        estimate.on_uses([b"hot"], are_reads=True)

    for cold in (key_of(0), key_of(19_000), key_of(19_999)):
        assert estimate.least_useful([(1, 1, b"hot"), (1, 1, cold)]) == [(1, 1, cold)]
    assert min(estimate._rates.cohorts) == 0
