"""The benchmark of starts after different loads."""

import pytest

from .scripts import run_benchmark


@pytest.mark.processes
def test_repeated_claims_cause_a_snapshot_and_three_starts_are_measured():
    done = run_benchmark("scale", "replay", "--only", "claims", "--seconds", "0.1")

    row = done.stdout.splitlines()[-1]
    assert row.startswith("| claims |")
    assert row.count(" s |") == 3
