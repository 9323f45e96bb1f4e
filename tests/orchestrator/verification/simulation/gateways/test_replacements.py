"""A run fails if the gateway no longer has a clock or a limit that the simulator replaces."""

import time
from functools import partial

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.gateways.replacements import (
    _INPUT_LIMITS,
    _references,
    replaced,
)
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.run import run_seed
from raftcache.common.system import clocks

from ..helpers import with_gateways


@pytest.mark.parametrize("limit", _INPUT_LIMITS)
def test_a_limit_shrinks_in_every_module_that_has_it(limit):
    _, factor = _INPUT_LIMITS[limit]

    with replaced(SimulatedCluster(1, Profile(small_input_bytes=100)), list):
        values = {value for _, name, value in _references() if name == limit}

    assert values == {100 * factor}


@pytest.mark.parametrize("limit", _INPUT_LIMITS)
def test_a_renamed_limit_fails_a_run_also_if_the_profile_does_not_shrink_it(limit, monkeypatch):
    monkeypatch.delattr(_INPUT_LIMITS[limit][0], limit)

    assert f"has no attribute '{limit}'" in run_seed(1, with_gateways(small_input_bytes=0)).failure


@pytest.mark.parametrize("clock", [time.monotonic, clocks.monotonic_s, clocks.since_boot_s])
def test_a_run_fails_if_the_gateway_has_replaced_a_clock_by_another_one(clock, monkeypatch):
    for owner, name, value in list(_references()):
        if value is clock:
            monkeypatch.setattr(owner, name, partial(clock))

    assert "which the gateway no longer uses" in run_seed(1, with_gateways()).failure
