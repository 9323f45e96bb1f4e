"""The benchmark of snapshots, backups and starts."""

import pytest

from benchmarks.commands.scale.peak_memory import LARGE_VALUES, SMALL_VALUES, Load
from raftcache.settings import MIB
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


@pytest.mark.processes
def test_the_peak_memory_of_each_phase_is_compared_with_redis():
    program("redis-server", "system")

    done = run_benchmark("scale", "snapshots", "--memory", "4MiB")

    rows = [line.split("|")[1:-1] for line in done.stdout.splitlines() if line.startswith("|")]
    peaks = {row[0].strip(): (len(row[1].split()), len(row[5].split())) for row in rows[2:]}
    assert peaks == {
        "filled": (3, 1),
        "replaced": (3, 1),
        "a node is down": (2, 0),
        "it returns during writes": (3, 0),
        "started after a kill": (3, 1),
    }


@pytest.mark.parametrize(("sizes", "keys"), [(SMALL_VALUES, 13_067), (LARGE_VALUES, 83)])
def test_the_load_fills_the_cache_including_the_overhead_of_its_keys(sizes, keys):
    values = [value for batch in Load(4 * MIB, sizes).batches(1) for value in batch.values()]

    assert len(values) == pytest.approx(keys, rel=0.2)
    assert all(len(value) in sizes for value in values)
