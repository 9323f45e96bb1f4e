"""The benchmark of snapshots, backups and starts."""

import pytest

from tests.support.programs import program

from .scripts import run_benchmark


@pytest.mark.processes
def test_each_step_is_compared_with_redis_or_an_idle_cluster():
    program("redis-server", "system")

    done = run_benchmark("scale", "snapshots", "--keys", "2000")

    assert done.stdout.startswith("| | 2,000 keys |")
    assert done.stdout.count("times Redis'") == 5
    assert done.stdout.count("times the idle") == 2
    assert "| elections during the load |" in done.stdout
