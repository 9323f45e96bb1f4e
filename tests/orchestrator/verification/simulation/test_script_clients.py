"""Simulations with write barriers, flushes and range conditions."""

import pytest

from orchestrator.verification.simulation.run import RunOptions
from orchestrator.verification.simulation.workload.script_clients import COMMITTED

from .helpers import run_and_check


@pytest.mark.slow
def test_commits_during_a_hold_have_no_conflict():
    options = RunOptions(profile="scripts", changes={"events": 2_000})

    outcomes = [run_and_check(seed, options) for seed in range(1, 9)]

    assert sum(outcome.counts.get(COMMITTED, 0) for outcome in outcomes) > 20
