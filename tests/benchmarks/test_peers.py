"""The comparison with other systems, and the command that selects a benchmark."""

import json
import os
import subprocess

import pytest

from benchmarks.cli import COMMANDS

from .scripts import BENCHMARKS, run_benchmark

pytestmark = pytest.mark.processes


def compare(folder, *arguments):
    """Compare without any program on the PATH; return the process and the results."""
    quick = ("--seconds", "0.05", "--callers", "2", "--out", folder)
    done = run_benchmark("compare", *quick, *arguments, env={**os.environ, "PATH": str(folder)})
    return done, json.loads((folder / "peers.json").read_bytes())


def test_baselines_alternate_and_produce_table_chart_and_json(tmp_path):
    done, results = compare(tmp_path, "--only", "floor", "--mix", "set,get", "--rounds", "2")

    assert [(row["system"], row["work"]["mix"], len(row["samples"])) for row in results] == [
        ("floor: replicate, fsync", "set", 2),
        ("floor: replicate", "set", 2),
        ("floor: echo", "set", 2),
        ("floor: echo", "get", 2),
    ]
    assert all(sample["per_second"] > 0 for row in results for sample in row["samples"])
    table = (tmp_path / "peers.md").read_text()
    assert "### set, fsync, 2 callers" in table
    assert table.strip() in done.stdout
    assert (tmp_path / "peers.svg").read_text().count("<rect") == 1 + len(results)


def test_the_cache_workload_runs_without_a_peer_that_is_not_installed(tmp_path):
    done, results = compare(tmp_path, "--mix", "cache", "--durability", "memory", "--rounds", "1")

    assert "left out: redis, redis-py needs Debian's package redis-server" in done.stderr
    assert {"raft cache, Client", "raft cache, wait=False"} <= {row["system"] for row in results}
    assert all(row["samples"][0]["per_second"] > 0 for row in results)


def test_unknown_benchmark_is_refused_with_the_available_names():
    command = [BENCHMARKS / "run", "speed"]
    done = subprocess.run(command, cwd="/", capture_output=True, text=True, check=False)

    assert done.returncode == 64
    message, *names = done.stderr.splitlines()
    assert 'no benchmark "speed"' in message
    assert [line.split("  ")[1] for line in names] == sorted(COMMANDS)


@pytest.mark.slow
def test_one_caller_is_compared_with_the_floor_of_the_same_round():
    quick = ("--seconds", "0.05", "--rounds", "1", "--only", "Client,relay")
    lines = run_benchmark("one_caller", *quick).stdout.splitlines()

    ratios = [line.split(" | ")[1:3] for line in lines if line.startswith("| gets |")]
    assert ratios == [
        ["redis-py through the gateway", "floor: redis-py through a bare relay"],
        ["`AsyncClient`", "`Client`"],
    ]
