"""Simulations of large transactions with concurrent writers, expiry, eviction and faults."""

import pytest

from orchestrator.verification.simulation.run import RunOptions
from orchestrator.verification.simulation.workload.transaction_clients import COMMITTED
from tests.support.effort import scaled

from .helpers import run_and_check


@pytest.mark.slow
def test_large_transactions_agree_with_the_model():
    options = RunOptions(profile="transactions", changes={"events": 2_000})

    outcomes = [run_and_check(seed, options) for seed in range(1, 1 + max(6, scaled(6)))]

    assert sum(outcome.counts.get(COMMITTED, 0) for outcome in outcomes) > 5
