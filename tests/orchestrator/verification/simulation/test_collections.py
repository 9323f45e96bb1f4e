"""Simulations with collections that are stored in deep trees."""

from collections import Counter

import pytest

from orchestrator.verification.simulation.run import RunOptions
from raftcache.store.collections import pages, tree
from tests.support.effort import scaled

from .helpers import run_and_check


@pytest.mark.slow
def test_states_and_replies_agree_with_the_model_through_snapshots_and_lost_replies():
    limits = (pages.PAGE_ITEMS_MAX, tree.CHILDREN_MAX)
    counts = Counter()

    for seed in range(1, 1 + max(10, scaled(10))):
        counts.update(run_and_check(seed, RunOptions(profile="collections")).counts)

    assert counts["collection numbered ok"] > 100
    assert counts["collection_read numbered ok"] > 30
    assert counts["collection numbered timeout/unknown"] > 0
    assert counts["snapshot_installed"] > 0
    assert limits == (pages.PAGE_ITEMS_MAX, tree.CHILDREN_MAX)
