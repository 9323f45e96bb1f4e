"""The benchmark of the most expensive requests."""

import re

import pytest

from .scripts import run_benchmark


@pytest.mark.processes
def test_the_longest_iteration_and_the_elections_are_reported():
    # A busy host may cause an election, whatever the requests are.
    done = run_benchmark("worst_case", "--size", "50", "--only", "incr_float", code=(0, 1))

    results = dict(
        re.findall(r"^(requests|longest iteration|elections): (.*)", done.stdout, re.MULTILINE)
    )
    assert list(results) == ["requests", "longest iteration", "elections"]
    assert results["requests"] == "28"
    assert done.returncode == (results["elections"] != "0")


@pytest.mark.processes
def test_the_longest_turn_is_reported_for_each_state_of_the_cache():
    states = ["allkeys-lfu", "jobs"]
    arguments = ["--size", "50", "--only", "request redis_transaction", "--cache", *states]
    done = run_benchmark("worst_case", *arguments, code=(0, 1))

    assert re.findall(r"\| (\S+) \| 2 \| \d+ \| 0 \| \d+ ms \|", done.stdout) == states


@pytest.mark.processes
def test_the_longest_wait_and_the_peak_memory_of_a_transaction_are_reported():
    title = "MULTI: 20,000 messages"
    done = run_benchmark("worst_case", "--size", "2600", "--only", title, code=(0, 1))

    assert re.search(rf"\| {title} \|( [\d.]+ s \|){{4}}( \d+ MiB \|){{3}}", done.stdout)
    assert "errors: 0" in done.stdout
