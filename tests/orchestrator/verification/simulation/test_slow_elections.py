"""Runs whose disks or links stay slow pass with the backoff of elections, and only with it."""

import pytest

from orchestrator.verification.simulation.profiles import draw_profile
from orchestrator.verification.simulation.run import RunOptions, run_seed
from orchestrator.verification.simulation.verdict import slow_elections
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named

from .helpers import run_and_check

DISKS, LINKS = "steady_disk_us", "steady_link_us"
NO_PROGRESS = "a slow majority has a leader and commits a write"
TOO_FAR = "backs off too far"


def slow(field, delay_ms, nodes=3):
    changes = {field: delay_ms * 1_000, "nodes": nodes, "events": 0, "clients": 0}
    return RunOptions(profile="no_faults", changes=changes)


@pytest.mark.parametrize("field", [DISKS, LINKS])
@pytest.mark.parametrize(("delay_ms", "nodes"), [(200, 3), (1_000, 3), (1_000, 5)])
def test_slow_cluster_replaces_its_leader(field, delay_ms, nodes):
    outcome = run_and_check(1, slow(field, delay_ms, nodes))

    assert outcome.faults["slow election"] == 1


def test_two_voters_keep_their_leader_running():
    assert "slow election" not in run_and_check(1, slow(LINKS, 200, nodes=2)).faults


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "field", "message"),
    [
        ("has no backoff", DISKS, NO_PROGRESS),
        ("has no backoff", LINKS, NO_PROGRESS),
        ("gives a new leader no backoff", LINKS, NO_PROGRESS),
        ("begins the backoff before an election has failed", DISKS, TOO_FAR),
        ("keeps the backoff when it follows a leader", DISKS, TOO_FAR),
        ("keeps the backoff after a commit", DISKS, TOO_FAR),
    ],
)
def test_wrong_backoff_is_detected(bug, field, message, monkeypatch):
    monkeypatch.setattr(slow_elections, "WITHIN_MS", 15_000)  # A failing run uses all of its time.
    run_and_check(1, slow(field, 200))

    with Planted(bug_named(bug)):
        outcome = run_seed(1, slow(field, 200))

    assert message in (outcome.failure or "")


@pytest.mark.parametrize("field", [DISKS, LINKS])
def test_default_profile_draws_steady_delays_of_up_to_a_second(field):
    assert max(getattr(draw_profile(seed), field) for seed in range(400)) == 1_000_000
