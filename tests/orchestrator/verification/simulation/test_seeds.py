"""Many worlds, each drawn from its seed: all promises are kept in all of them.

Repeat one with ``bin/cluster simulate --seed N``.
"""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.nemesis.all_faults import COMPANIONS, KINDS
from orchestrator.verification.simulation.nemesis.crash_points import (
    NEEDS,
    POINTS,
)
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.profiles import PROFILES, draw_profile
from orchestrator.verification.simulation.run import Options, Outcome, run_seed
from orchestrator.verification.simulation.workload.clients import Workload
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

SEEDS = 60
"""How many seeds one test takes. ``bin/test --full`` has more such tests."""
SHORTER = Options(changes={"events": 2_000})
"""Half as long as usual, so that the gate takes its minutes; ``bin/cluster simulate`` takes them
whole."""
BEFORE_SESSIONS = {"sessions": 0, "watchers": 0}
"""With these, worlds are those that seeds meant before there were any."""


@pytest.mark.parametrize("seed", [1180572, 1181373])
def test_snapshot_for_a_needed_follower_is_not_delayed_by_backoff(seed: int) -> None:
    """The leader's log began where no snapshot of it did, and a majority needed the follower."""
    assert told(run_seed(seed, Options())) == ""


@pytest.mark.parametrize("part", range(scaled(1)))
def test_invariants_hold_for_the_fixed_seeds(part: int) -> None:
    """Linearizable histories, equal states, all acknowledged survives, progress once it is healed.

    After each turn and frame the invariants of ``simulation.checks`` hold too: one leader per
    term, votes and acknowledgements durable before they leave, a majority's disks behind each
    commit.

    Every point where faults are forced must be reached: what never happens is a hole in the
    simulator.
    """
    reached: set[str] = set()
    for seed in range(1 + part * SEEDS, 1 + (part + 1) * SEEDS):
        outcome = run_seed(seed, SHORTER)
        assert told(outcome) == ""
        reached.update(outcome.points)

    assert [name for name in POINTS if name not in reached and not is_reachable(name)] == []


def is_reachable(name: str) -> bool:
    """Tell whether a few worlds that have nothing else in mind come to a point."""
    faults, changes = NEEDS.get(POINTS[name].group, ((), {}))
    options = Options(
        profile="points",
        changes={**changes, "points": [name], "faults": list(faults), "point_passes": 0},
    )
    return any(run_seed(seed, options).points for seed in range(1, 31))


def told(outcome: Outcome) -> str:
    """Return what was found, and how to see it again."""
    if outcome.ok:
        return ""
    events = outcome.profile.events
    command = f"bin/cluster simulate --seed {outcome.seed} --with '{{\"events\": {events}}}'"
    return f"{command}: {outcome.detail}"


@pytest.mark.parametrize("kind", sorted(KINDS))
def test_invariants_hold_under_each_single_fault_kind(kind: str) -> None:
    """A crowd of faults hides what one alone would show; some need a second one, though."""
    changes = {
        "events": 1_500,
        "faults": [kind, *COMPANIONS.get(kind, ())],
        "fault_pause_us": [50_000, 300_000],
        "snapshot_log_bytes": 700,
        "loss": 10,
        "reorder": 20,
    }

    outcome = run_seed(1, Options(profile="no_faults", changes=changes))

    assert told(outcome) == ""
    assert outcome.faults[kind] >= 1


def test_drawn_profiles_cover_all_faults_crash_points_and_sizes() -> None:
    """Fails when the draw loses a kind, a point, or a size."""
    profiles = [draw_profile(seed) for seed in range(400)]

    assert {kind for profile in profiles for kind in profile.faults} == set(KINDS)
    assert {point for profile in profiles for point in profile.points} == set(POINTS)
    assert {profile.nodes for profile in profiles} == {1, 2, 3, 4, 5}
    for name in ("loss", "duplicate", "reorder", "slow_disk"):
        assert len({getattr(profile, name) for profile in profiles}) > 1, name


def test_profiles_draw_no_faults_beyond_their_durability() -> None:
    """A busy world is drawn from a wild one, and its points ask for faults (seed 3000031)."""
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


def test_reply_term_is_checked_as_of_the_time_of_its_decision() -> None:
    """A refusal's term is judged by when it was decided, not by when it left (seed 2000025)."""
    changes = {
        **BEFORE_SESSIONS,
        "events": 1377,
        "points": [
            "commit_index.after_receive",
            "leader_entries.before_write",
            "leader_reply.before_send",
        ],
        "strikes": [0],
        "clock_rates": [1000],
        "snapshot_log_bytes": 67108864,
        "turn_us": [20, 200],
        "disk_us": [100, 2000],
        "job_us": [50, 1000],
        "mix": ["set", "range", "range_at_rev"],
    }

    assert told(run_seed(2000025, Options(changes=changes, salt=2))) == ""


def test_settling_waits_until_all_failing_nodes_have_exited() -> None:
    """A failed disk's node went in peace, and nobody started it any more (seed 3000053)."""
    assert told(run_seed(3000053, Options(changes=BEFORE_SESSIONS))) == ""


def test_unowned_directory_is_not_mistaken_for_that_of_another_node() -> None:
    """Who found it joined anew, as it should, and was told off for it (seed 160179)."""
    assert told(run_seed(160179, Options(changes=BEFORE_SESSIONS))) == ""


def test_equal_election_timeouts_drawn_once_raise_no_false_alarm() -> None:
    """Timers that a leader's word begins anew draw nothing (seed 40005246)."""
    assert told(run_seed(40005246)) == ""


def test_commit_index_from_the_last_turn_of_a_crashed_leader_is_tracked() -> None:
    """Its word that a place was committed had left, and was believed (seed 40010994)."""
    assert told(run_seed(40010994)) == ""


def test_damaged_snapshot_report_is_checked_as_of_the_time_it_was_sent() -> None:
    """The files of a former life lay in its place when the leader heard (seed 40015327)."""
    assert told(run_seed(40015327)) == ""


@pytest.mark.parametrize("seed", [50000286, 50000492])
def test_disk_faults_stay_within_what_a_majority_can_recover(seed: int) -> None:
    """An unreadable sector is as good as rot, and one snapshot that is kept may not rot alone."""
    assert told(run_seed(seed)) == ""


@pytest.mark.parametrize("name", sorted({*PROFILES} - {"overload"}))  # test_overload.py has that
def test_each_profile_can_be_selected(name: str) -> None:
    outcome = run_seed(2, Options(profile=name, changes={"events": 500}))

    assert told(outcome) == ""
    assert outcome.profile == msgspec.structs.replace(draw_profile(2, name), events=500)


def power_cut_of_all(seed: int, *, honest_disks: bool) -> list[str]:
    """Cut everybody's power under load, keep only what was synced, and return the verdict."""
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


@pytest.mark.parametrize("seed", [1, 2])
def test_checker_detects_lost_writes_on_disks_that_fake_fsync(seed: int) -> None:
    """With fsync a no-op and the cache dropped, acknowledged writes are gone.

    The same run with honest disks keeps all. If this finds nothing, no other test here proves
    anything.
    """
    dishonest = power_cut_of_all(seed, honest_disks=False)
    honest = power_cut_of_all(seed, honest_disks=True)

    assert any(line.startswith("register-") for line in dishonest)
    assert any(line.startswith("counter-") for line in dishonest)
    assert honest == []
