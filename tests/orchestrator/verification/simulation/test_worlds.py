"""Kinds of world besides the default ones: promises are kept there, and nothing stays behind."""

import pytest

from orchestrator.verification.simulation.profiles import PROFILES
from orchestrator.verification.simulation.run import Options, run_seed
from raftcache.node.requests import watches
from raftcache.store import sessions
from raftcache.store.sessions import SessionLimits

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "kind", ["small_limits", "full_cache", "edits", "reconfiguration", "read_lease"]
)
def test_invariants_hold_in_each_special_profile(kind: str) -> None:
    """Where bounds are narrow, where there is no room, where members change all the time."""
    for seed in (1, 2):
        outcome = run_seed(seed, Options(profile=kind, changes={"events": 1_500}))
        assert outcome.detail == "", f"bin/cluster simulate --profile {kind} --seed {seed}"


def test_clocks_that_differ_more_than_read_leases_allow_are_noticed() -> None:
    """If this finds nothing, no election of the profile is quick enough to prove anything."""
    options = Options(profile="read_lease", changes={"clock_rates": [200, 1_000, 200]})

    failures = (run_seed(seed, options).failure or "" for seed in range(1, 31))

    assert any("has a read lease" in failure or "stale read" in failure for failure in failures)


def test_limits_are_restored_after_the_narrow_profile() -> None:
    """Whoever comes next in the same process must not notice."""
    waiting_max = watches.WATCHES_MAX

    run_seed(1, Options(profile="small_limits", changes={"events": 300}))

    assert waiting_max == watches.WATCHES_MAX
    assert sessions.SessionLimits is SessionLimits
    assert {"small_limits", "full_cache", "reconfiguration"} <= set(PROFILES)
