"""The benchmark of restarts."""

import pytest

from .scripts import run_benchmark

CACHE = ("--ttl", "--large", "--eviction", "allkeys-lfu")


@pytest.mark.processes
def test_each_kind_of_restart_is_measured():
    done = run_benchmark("scale", "restart", "--keys", "2000", "--snapshot-wal", "256KiB", *CACHE)

    titles = [line.partition(":")[0] for line in done.stdout.splitlines()]
    assert titles == [
        "start of all nodes from a snapshot",
        "start of one node from a snapshot",
        "installation of a snapshot",
        "start of all nodes with a long log",
        "start of one node with a long log",
        "rolling restart",
        "failed writes",
    ]
