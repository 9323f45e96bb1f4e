"""The benchmark of starts after different loads."""

import pytest

from .scripts import run_benchmark


@pytest.mark.processes
def test_repeated_claims_cause_a_snapshot_and_three_starts_are_measured():
    done = run_benchmark("scale", "replay", "--only", "claims", "--seconds", "0.1")

    row = done.stdout.splitlines()[-1]
    assert row.startswith("| claims |")
    assert row.count(" s |") == 3


@pytest.mark.processes
def test_a_full_cache_is_started_after_a_crash_and_from_fresh_snapshots():
    done = run_benchmark("scale", "crash", "--cache", "64MiB", "--values", "100000")

    value, keys, _, writes, *starts = done.stdout.splitlines()[-1].strip("| ").split(" | ")
    assert value == "100,000 B"
    assert 0.8 < int(keys) * 100_000 / 2**26 < 1.2
    assert int(writes.replace(",", "")) > 0
    assert [start.endswith(" s") for start in starts] == [True, True]
