"""The benchmark of the pauses that callers have in a failover."""

import pytest

from benchmarks.commands.failover_callers import CALLERS, WINDOW_SECONDS, longest_pause

from .scripts import run_benchmark


def test_a_pause_counts_only_the_time_after_its_own_kill():
    before, across, after = (1, 9), (5, 10.25), (10.25, 10.375)
    of_next_kill = (10 + WINDOW_SECONDS, 20)

    assert longest_pause([before, across, after, of_next_kill], 10) == 0.25


@pytest.mark.processes
def test_each_kind_of_caller_continues_after_a_kill():
    done = run_benchmark("failover_callers", "--times", "1", "--rounds", "1")

    assert [line.partition(",")[0] for line in done.stdout.splitlines()] == list(CALLERS)
