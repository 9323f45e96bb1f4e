"""The benchmark of work queues."""

import re

import pytest

from tests.support.paths import ROOT

from .scripts import run_benchmark


@pytest.mark.processes
@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="this copy has no commits")
def test_workers_in_two_processes_are_compared_with_a_commit():
    quick = ("--client", "queue", "--seconds", "0.3", "--rounds", "1", "--callers", "9")

    title, ratios, _, _ = run_benchmark("against", "HEAD", *quick).stdout.splitlines()

    assert title.startswith("queue, 9 ")
    assert re.match(r"  ratio to \w+ +(\d+\.\d+ \[\d+\.\d+-\d+\.\d+\] *){2}", ratios)
