"""Nodes stay within the formulas for disk space and memory, and recover from a full disk."""

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed
from orchestrator.verification.simulation.verdict.full_disks import FILLED
from orchestrator.verification.simulation.workload.clients import WRITTEN
from tests.mutation.bug import Planted
from tests.mutation.bugs.bounds import BOUND_BUGS
from tests.support.effort import COVERS_THE_USUAL, scaled

from .helpers import run_and_check

pytestmark = pytest.mark.slow

BOUNDED = RunOptions(profile="bounded")
SEEDS_MAX = 8


def test_nodes_keep_their_bounds_with_a_finite_disk_and_a_slow_snapshot_writer():
    outcomes = [run_and_check(seed, BOUNDED) for seed in range(1, 1 + scaled(2))]

    assert all(one.counts[WRITTEN] > one.profile.sizing().disk_bytes for one in outcomes)
    assert any(FILLED in outcome.counts for outcome in outcomes) or not COVERS_THE_USUAL


def test_a_write_that_needs_a_new_segment_waits_until_the_full_disk_has_room():
    assert FILLED in run_and_check(4, BOUNDED).counts


@pytest.mark.parametrize(
    ("bug", "finding"),
    [(BOUND_BUGS[0], "bytes of disk"), (BOUND_BUGS[3], "bytes for its log")],
    ids=["disk", "memory"],
)
def test_a_node_that_exceeds_a_formula_fails_the_run(bug, finding):
    with Planted(bug):
        failures = (run_seed(seed, BOUNDED).failure for seed in range(1, SEEDS_MAX + 1))
        assert any(finding in (failure or "") for failure in failures)
