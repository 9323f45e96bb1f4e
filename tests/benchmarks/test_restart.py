"""The benchmark of restarts."""

import pytest

from .scripts import run_benchmark


@pytest.mark.processes
def test_each_kind_of_restart_is_measured():
    done = run_benchmark("restart", "--keys", "2000", "--snapshot-wal", "256KiB")

    titles = [line.partition(":")[0] for line in done.stdout.splitlines()]
    assert titles == ["start of all nodes", "start of one node", "rolling restart", "failed writes"]
