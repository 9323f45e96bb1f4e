"""A simulated cluster recovers from overload, and no longer does with planted bugs."""

import pytest

from orchestrator.verification.simulation.run import Options, run_seed
from orchestrator.verification.simulation.world.planting import Planted
from tests.mutation.bugs.retries import RETRY_BUGS
from tests.support.effort import scaled

OVERLOAD = Options(profile="overload")
SEEDS_MAX = 20


@pytest.mark.slow
def test_a_cluster_recovers_from_overload() -> None:
    """By clients that learn how long answers take, and by such with a fixed timeout."""
    outcomes = [run_seed(seed, OVERLOAD) for seed in range(1, 1 + scaled(2))]

    assert [outcome.detail for outcome in outcomes if outcome.detail] == []
    assert {outcome.profile.overload_timeout_ms > 0 for outcome in outcomes} == {True, False}


@pytest.mark.slow
def test_planted_bugs_are_noticed_under_overload() -> None:
    """All bugs of repeated requests together. Unit tests notice each one of them."""
    planted = Planted(RETRY_BUGS[-1])
    try:
        assert any(run_seed(seed, OVERLOAD).failure for seed in range(1, SEEDS_MAX + 1))
    finally:
        planted.remove()
