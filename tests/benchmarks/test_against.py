"""The comparison of the working tree with a commit."""

import re
import subprocess
import sys

import pytest

from benchmarks.peers.system import RaftCache
from benchmarks.versions import checked_out
from tests.support.paths import ROOT
from tests.support.redis_gateway import require_program

from .scripts import run_benchmark

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not (ROOT / ".git").exists(), reason="this copy has no commits"),
]


def test_a_load_beside_resting_data_has_ratios_writes_and_memory():
    require_program("redis-benchmark")
    quick = ("--seconds", "0.1", "--rounds", "1", "--callers", "2")

    done = run_benchmark("against", "HEAD", "--client", "redis", "--beside", "1001x100", *quick)

    _, ratios, ours, theirs = done.stdout.splitlines()
    assert re.match(r"  ratio to \w+ +(\d+\.\d+ \[\d+\.\d+-\d+\.\d+\] *){2}", ratios)
    for row in (ours, theirs):
        assert re.search(r" us +[\d,]+ B +[1-9][\d,]+ MiB$", row)


def test_sigterm_lets_a_benchmark_clean_up_even_if_it_is_repeated():
    program = """
import runpy, signal, benchmarks.cli
def main(arguments):
    try:
        signal.raise_signal(signal.SIGTERM)
    finally:
        signal.raise_signal(signal.SIGTERM)
        print("cleaned up")
benchmarks.cli.main = main
runpy.run_module("benchmarks", run_name="__main__")
"""

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)

    assert (done.returncode, done.stdout) == (143, b"cleaned up\n")


@pytest.mark.timeout(400)
def test_scripts_and_pipelines_are_compared_with_a_commit_and_with_incr():
    require_program("redis-benchmark")

    done = run_benchmark("redis", "scripts", "HEAD", "--seconds", "0.1", "--rounds", "1")

    ratios = [re.findall(r"\d\.\d+ \[", row) for row in done.stdout.splitlines()[1:]]
    assert list(map(len, ratios)) == [2] * 3 + [1] * 7


@pytest.mark.timeout(400)
def test_calls_in_bulk_are_compared_with_a_commit():
    require_program("redis-benchmark")
    options = ["--scale", "0.01", "--seconds", "0.01", "--rounds", "1"]

    rows = run_benchmark("bulk", "HEAD", *options).stdout.splitlines()[1:]

    assert len(rows) == 21
    assert all(re.search(r"\d\.\d+ \[", row) for row in rows)


def test_commands_on_collections_are_compared_with_those_on_strings():
    require_program("redis-benchmark")
    options = ["--seconds", "0.01", "--rounds", "1", "--elements", "200"]

    done = run_benchmark("redis", "collections", *options)

    ratios = [re.findall(r"\d\.\d+ \[", row) for row in done.stdout.splitlines()[1:]]
    assert list(map(len, ratios)) == [0, 2, 2, 2, 2, 2, 0, 2, 2, 2]


def test_a_commit_that_does_not_exist_is_named():
    assert "no commit 'no-such'" in run_benchmark("against", "no-such", code=1).stderr


def test_another_commit_supplies_the_product_but_not_the_benchmarks(tmp_path):
    program = tmp_path / "origins.py"
    program.write_text(
        "import benchmarks, orchestrator, raftcache\n"
        "for package in (benchmarks, orchestrator, raftcache): print(*package.__path__)"
    )

    with checked_out("HEAD") as (name, folder):
        output, _ = RaftCache(name, "fsync", checkout=folder).run(str(program)).communicate()

    expected = [ROOT / "benchmarks", folder / "orchestrator", folder / "raftcache"]
    assert output.decode().splitlines() == list(map(str, expected))
