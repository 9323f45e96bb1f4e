"""A simulated cluster recovers from overload, and no longer does with planted bugs."""

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed
from tests.mutation.bug import Planted
from tests.mutation.bugs.retries import RETRY_BUGS
from tests.support.effort import scaled

from .helpers import run_and_check

OVERLOAD = RunOptions(profile="overload")
SEEDS_MAX = 20


@pytest.mark.slow
def test_a_cluster_recovers_from_overload() -> None:
    """With clients that adapt their timeout, and with clients that have a fixed one."""
    outcomes = [run_and_check(seed, OVERLOAD) for seed in range(1, 1 + max(2, scaled(2)))]

    assert {outcome.profile.overload_timeout_ms > 0 for outcome in outcomes} == {True, False}


@pytest.mark.slow
def test_planted_bugs_are_noticed_under_overload() -> None:
    """All bugs of repeated requests together. Unit tests notice each one of them."""
    with Planted(RETRY_BUGS[-1]):
        assert any(run_seed(seed, OVERLOAD).failure for seed in range(1, SEEDS_MAX + 1))
