"""Operations per second and latencies."""

import pytest

from raftcache.metrics import BOUNDS_SECONDS
from raftcache.monitoring.health.load import LoadMeter, LoadStats, quantile_ms
from raftcache.node.monitoring.histograms import NodeMetrics
from raftcache.status import statuses_of

from .clusters import judged

EMPTY = [0] * (len(BOUNDS_SECONDS) + 1)


def status(seconds, *requests, pid=1, **more):
    metrics = {
        "requests": requests,
        "latency": {"counts": EMPTY},
        "process": {"cpu_seconds": seconds / 2, "memory_bytes": 9},
    }
    sizes = {"keys": 7}
    return {"pid": pid, "uptime_ms": 1_000 * seconds, "sizes": sizes, "metrics": metrics | more}


def measured(*statuses):
    meter = LoadMeter()
    return [meter.measure(statuses_of(one), judged(3)) for one in statuses][-1]


def test_only_executed_operations_on_keys_count():
    executed = [("set", "ok", 10), ("set", "conflict", 2), ("get", "ok", 6), ("range", "ok", 2)]
    others = [("set", "forwarded", 9), ("get", "no_leader", 9), ("session_keepalive", "ok", 9)]
    after = status(3, *executed, *others, ("status", "ok", 9), ("watch", "ok", 9))

    load = measured({"n1": status(1), "n2": status(1)}, {"n1": after, "n2": after})

    assert (load.operations, load.reads, load.writes, load.cpu_percent) == (20, 8, 12, 50)
    assert (load.nodes["n1"].operations, load.keys, load.memory_bytes) == (10, 7, 9)


def test_writes_without_room_count_as_refused():
    refused = [("set", "no_space", 6), ("txn", "over_quota", 2), ("incr", "no_space", 2)]
    others = [("set", "forwarded", 9), ("set", "timeout", 9), ("set", "overloaded", 9)]

    load = measured({"n1": status(1)}, {"n1": status(3, *refused, *others)})

    assert (load.refused, load.writes, load.write_ms) == (5, 0, None)


@pytest.mark.parametrize("reads", [0, 10_000])
@pytest.mark.parametrize(
    ("op", "batched", "expected"), [("set", 0, 75), ("batch", 500, 75), ("batch", 0, None)]
)
def test_fast_reads_do_not_hide_how_long_writes_take(reads, op, batched, expected):
    counts = [reads, *EMPTY[1:]]
    counts[BOUNDS_SECONDS.index(0.1)] = 10
    metrics = {"latency": {"counts": counts}, "batched": {"reads": 0, "writes": batched}}
    leader = status(2, ("get", "ok", reads), (op, "ok", 10), **metrics)

    load = measured({"n1": status(1), "n2": status(1)}, {"n1": status(2), "n2": leader})

    assert load.write_ms == expected


def test_the_operations_of_batches_count_instead_of_the_batches():
    before = status(1, batched={"reads": 0, "writes": 0})
    after = status(2, ("batch", "ok", 2), ("txn", "ok", 1), batched={"reads": 900, "writes": 5})

    load = measured({"n1": before}, {"n1": after})

    assert (load.operations, load.reads, load.writes) == (905, 900, 5)


@pytest.mark.parametrize("after", [status(9, pid=2), status(1), status(9), {"pid": 1}])
def test_the_load_of_a_restarted_node_is_unknown(after):
    load = measured({"n1": status(5, ("set", "ok", 3))}, {"n1": after})

    assert (load.operations, load.cpu_percent, load.p99_ms) == (None, None, None)


def test_the_load_is_unknown_while_no_node_answers():
    load = measured({"n1": status(1)}, {})

    assert {getattr(load, name) for name in LoadStats.__struct_fields__} == {None}


def test_a_status_that_has_not_changed_keeps_its_rates():
    last = {"n1": status(2, ("get", "ok", 4))}

    assert measured({"n1": status(1)}, last, last).reads == 4


def test_quantiles_are_interpolated_within_their_bucket():
    durations = [50, 0, 49, *EMPTY[4:], 1]

    assert [quantile_ms(durations, share) for share in (0.25, 0.99, 1)] == [0.05, 0.5, 5_000]
    assert quantile_ms(EMPTY, 0.5) is None


def test_hits_are_those_of_all_nodes_and_evictions_count_once():
    def counted(seconds, hits, misses, evictions):
        counts = {"hits": hits, "misses": misses, "evictions": evictions, "expiries": 0}
        return status(seconds) | {"counts": counts, "sizes": {"bytes": 5, "bytes_max": 8}}

    before = dict.fromkeys(("n1", "n2"), counted(1, 100, 100, 4))
    load = measured(before, {"n1": counted(3, 130, 100, 10), "n2": counted(3, 100, 110, 99)})

    assert (load.hit_percent, load.evictions, load.expiries) == (75, 3, 0)
    assert (load.cache_bytes, load.cache_bytes_max) == (5, 8)
    assert measured(before, dict.fromkeys(before, counted(2, 100, 100, 4))).hit_percent is None


def test_the_upkeep_of_sessions_has_no_latency():
    metrics = NodeMetrics(clock=lambda: 1.0)

    metrics.on_replies({("session_keepalive", "ok", 0): 5, ("get", "ok", 0): 2})

    assert sum(metrics.measured().latency.counts) == 2
