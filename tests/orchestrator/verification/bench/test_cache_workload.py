"""The cache workload keeps a cache full of expiring keys, and never uses the cluster of a user."""

import json
from functools import partial

import pytest

from orchestrator.verification.bench.cache_workload import RaftCacheConnection, Workload, run
from orchestrator.verification.bench.suite import small_cache_site
from raftcache.client import Client
from tests.support.shell import run_here


def bench(*arguments):
    return run_here("bench", "--mix", "cache", *arguments)


@pytest.mark.processes
def test_workload_overfills_the_cache_and_counts_the_calls_of_all_processes():
    marks = []
    workload = Workload(processes=2, seconds=0.2, warm_up=0, value_bytes=2**16, read_share=1)
    with small_cache_site(workload.value_bytes) as site:
        connect = partial(RaftCacheConnection, site.endpoint)

        calls = run(connect, workload, lambda: marks.append("begin"), lambda: marks.append("end"))

        with Client(site.endpoint, timeout=60, key="") as client:
            assert client.status()["counts"]["evictions"] > 0
            assert client.count("bench:") > 200
    assert marks == ["begin", "end"]
    assert len(calls.latencies) == calls.reads >= 2
    assert calls.hits <= calls.reads


@pytest.mark.processes
def test_bench_reports_the_cache_workload_apart_from_the_other_loads():
    code, out, err = bench("--clients", "2", "--seconds", "1", "--value", "64KiB", "--json")

    assert code == 0, err
    result = json.loads(out)
    [load] = result["cache_loads"]
    assert (result["loads"], load["name"]) == ([], "cache, 2")
    assert load["cluster"]["per_second"] > 0


@pytest.mark.parametrize("option", [("--batch", "2"), ("--in-flight", "2"), ("--clients", "257")])
def test_bench_refuses_options_that_blocking_processes_do_not_have(option):
    code, _, err = bench(*option)

    assert code == 64
    assert "one call at a time" in err
