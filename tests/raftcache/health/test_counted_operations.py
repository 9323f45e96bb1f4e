"""Real nodes count the operations of batches and transactions."""

import pytest

from raftcache.client import Get, Set
from raftcache.health.load import LoadMeter

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes


def test_reads_and_writes_of_batches_and_transactions_are_counted_apart(raft_cluster):
    """On a slow host a request may be retried and counted twice, so only hundreds are compared."""
    cache, meter = raft_cluster.client(timeout=60), LoadMeter()

    def counted(action):
        before = raft_cluster.status()
        while len(before.statuses) < 3:
            before = raft_cluster.status()
        meter.measure(before.statuses, before.assess())
        action()
        while len((after := raft_cluster.status()).statuses) < 3:
            continue
        nodes = meter.measure(after.statuses, after.assess()).nodes
        ms = {
            one: after.statuses[one]["uptime_ms"] - before.statuses[one]["uptime_ms"]
            for one in nodes
        }
        reads = sum(nodes[name].reads * ms[name] for name in nodes)
        writes = sum(nodes[name].writes * ms[name] for name in nodes)
        return round(reads / 100_000), round(writes / 100_000)

    reads, writes = counted(lambda: cache.batch([Get("a")] * 500))
    assert (reads >= 5, writes) == (True, 0)
    reads, writes = counted(lambda: cache.batch([Set("a", "1")] * 300))
    assert (reads, writes >= 3) == (0, True)
    reads, writes = counted(lambda: cache.batch([Get("a"), Get("b"), Set("a", "1")] * 100))
    assert reads == 2 * writes > 0
    reads, writes = counted(
        lambda: cache.txn([], [Get("a")] * 60 + [Set(f"k{n}", "1") for n in range(60)])
    )
    assert reads == writes > 0
