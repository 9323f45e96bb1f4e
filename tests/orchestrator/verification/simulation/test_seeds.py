"""Runs that are drawn from seeds keep all guarantees, and reach every fault and crash point."""

from unittest.mock import patch

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.nemesis.all_faults import (
    COMPANIONS,
    KINDS,
    LEARNER_FAULTS,
)
from orchestrator.verification.simulation.nemesis.crash_points import NEEDS, POINTS
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.profiles import PROFILES, draw_profile
from orchestrator.verification.simulation.run import RunOptions
from orchestrator.verification.simulation.workload.clients import Workload
from raftcache.node.requests import watches
from raftcache.node.snapshots import in_progress
from raftcache.store.state import sessions
from raftcache.store.state.sessions import SessionLimits
from tests.support.disks import ScriptedDisk
from tests.support.effort import scaled, thinned

from .helpers import run_and_check

SHORTER = RunOptions(changes={"events": 2_000})
WITH_LEARNERS = ("learners", "learners_read_lease", "learners_real_time")
TESTED_ELSEWHERE = {
    "swarm",
    "no_faults",
    "watch",
    "overload",
    "bounded",
    "consumer_groups",
    "gateways",
}


@pytest.mark.parametrize("seed", range(1, 1 + scaled(60)))
def test_invariants_hold_for_the_fixed_seeds(seed: int) -> None:
    run_and_check(seed, SHORTER)


@pytest.mark.slow
@pytest.mark.feature("learners")
@pytest.mark.parametrize("name", WITH_LEARNERS)
@pytest.mark.parametrize("seed", range(1, 1 + scaled(4)))
def test_invariants_hold_with_permanent_learners(name: str, seed: int) -> None:
    run_and_check(seed, RunOptions(profile=name, changes=SHORTER.changes))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 1 + scaled(8)))
def test_invariants_hold_with_snapshots_that_are_due_by_work(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(in_progress, "HEAD_START_SECONDS", 0)
    changes = {"events": 2_000, "replay_seconds": 0.01, "snapshot_log_bytes": 2**26}

    run_and_check(seed, RunOptions(changes=changes))


@pytest.mark.parametrize("group", sorted({point.group for point in POINTS.values()}))
def test_every_crash_point_is_reached(group: str) -> None:
    faults, needed = NEEDS.get(group, (("depose_leader", "snapshot"), {}))
    changes = {
        "events": 2_000,
        "faults": faults,
        "fault_pause_us": [100_000, 600_000],
        "away_us": [300_000, 500_000],
        "think_us": [0, 50_000],
        "segment_bytes": 4_096,
        "snapshot_log_bytes": 2_000,
        "point_passes": 0,
        **needed,
    }
    missing = [point.name for point in POINTS.values() if point.group == group]

    for seed in range(1, 31):
        options = RunOptions(profile="no_faults", changes={**changes, "points": missing})
        reached = run_and_check(seed, options).points
        missing = [name for name in missing if name not in reached]
        if not missing:
            break

    assert missing == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", thinned(sorted(KINDS)))
def test_invariants_hold_under_each_single_fault_kind(kind: str) -> None:
    """Many faults at once can hide what a single one shows."""
    changes = {
        "events": 1_500,
        "faults": [kind, *COMPANIONS.get(kind, ())],
        "fault_pause_us": [50_000, 300_000],
        "snapshot_log_bytes": 700,
        "learners": int(kind in LEARNER_FAULTS),
        "loss": 10,
        "reorder": 20,
    }

    outcome = run_and_check(1, RunOptions(profile="no_faults", changes=changes))

    assert outcome.faults[kind] >= 1


def test_drawn_profiles_cover_all_faults_crash_points_and_sizes() -> None:
    profiles = [draw_profile(seed) for seed in range(400)]
    profiles += [draw_profile(1, name) for name in ("admin_writes", "real_time", "learners")]

    assert {kind for profile in profiles for kind in profile.faults} == set(KINDS)
    assert {point for profile in profiles for point in profile.points} == set(POINTS)
    assert {profile.nodes for profile in profiles} == {1, 2, 3, 4, 5}
    for name in ("loss", "duplicate", "reorder", "slow_disk"):
        assert len({getattr(profile, name) for profile in profiles}) > 1, name


def test_profiles_draw_no_faults_beyond_their_durability() -> None:
    """This includes the faults that are added for crash points."""
    for seed in range(2_000):
        profile = draw_profile(seed)
        if profile.durability == "memory":
            assert not set(profile.faults) & {
                "kill",
                "long_outage",
                "stop",
                "restart_at_once",
                "fill_disk",
            }, seed
            assert profile.point_effects == ("pause", "isolate"), seed
        elif profile.durability == "os":
            assert not set(profile.faults) & {
                "power",
                "kill_all",
                "restart_at_once",
                "corrupt_log",
            }, seed
            assert "power" not in profile.point_effects, seed


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(set(PROFILES) - TESTED_ELSEWHERE - set(WITH_LEARNERS)))
def test_invariants_hold_in_each_profile(name: str) -> None:
    outcome = run_and_check(2, RunOptions(profile=name, changes={"events": 1_000}))

    assert outcome.profile == msgspec.structs.replace(draw_profile(2, name), events=1_000)


@pytest.mark.slow
def test_limits_are_restored_after_a_run_with_small_limits() -> None:
    watches_max = watches.WATCHES_MAX

    run_and_check(1, RunOptions(profile="small_limits", changes={"events": 300}))

    assert watches_max == watches.WATCHES_MAX
    assert sessions.SessionLimits is SessionLimits


def power_cut_of_all(seed: int, *, honest_disks: bool) -> list[str]:
    """Cut the power of all hosts under load; return the errors in the history."""
    with patch("orchestrator.verification.simulation.world.host.SimulatedDisk", ScriptedDisk):
        cluster = SimulatedCluster(seed, Profile(clients=6, think_us=(0, 3_000))).up()
    cluster.checks.enabled = honest_disks
    cluster.elect()
    for host in cluster.hosts.values():
        host.disk.ignore_syncs = not honest_disks
    workload = Workload(cluster, seed)
    cluster.run_ms(500)
    for name in cluster.names:
        cluster.kill(name)
        cluster.hosts[name].disk.lose_cache()
        cluster.hosts[name].disk.ignore_syncs = False
    workload.stop()
    cluster.run_ms(10)
    cluster.up()
    cluster.elect()
    workload.read_all()
    return workload.history.errors()


@pytest.mark.slow
def test_checker_detects_lost_writes_on_disks_that_fake_fsync() -> None:
    dishonest = power_cut_of_all(1, honest_disks=False)
    honest = power_cut_of_all(1, honest_disks=True)

    assert any(line.startswith("register-") for line in dishonest)
    assert any(line.startswith("counter-") for line in dishonest)
    assert honest == []
