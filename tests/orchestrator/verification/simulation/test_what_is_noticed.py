"""Each check of the simulator detects a bug that is planted for it."""

from typing import Any

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named

from .helpers import run_and_check

pytestmark = pytest.mark.slow

SEEDS = range(1, 21)
LONG_CUTS = {"faults": ["isolate"], "away_us": [600_000, 800_000]}
OTHER_BOOT = {"durability": "os", "nodes": 5, "faults": ["lose_state"]}
BAD_LINKS = {"loss": 150, "reorder": 300, "think_us": [0, 2_000], "mix": ["set", "get"]}
NUMBERED = {"sessions": 4, "watchers": 3, "think_us": [0, 2_000]}
FULL = {
    "sessions": 6,
    "deeds": ["untracked"],
    "clients": 0,
    "cache_bytes": 1_600,
    "eviction": "none",
    "think_us": [0, 2_000],
}
CASES: list[tuple[str, dict[str, Any], str]] = [
    (
        "leads alone before its vote is on its disk",
        {"nodes": 1},
        "leads before its own vote is durable",
    ),
    ("asks for votes before its own is on its disk", {}, "own vote is durable before"),
    ("draws the same election timeout every time", LONG_CUTS, "election timeouts are random"),
    ("takes proposals while it hands over", {"faults": ["transfer"]}, "nothing is proposed during"),
    ("never steps down without a quorum", LONG_CUTS, "without contact to a majority"),
    ("follows nobody else once it has heard a leader", LONG_CUTS, "because of a silent leader"),
    ("claims in its answer all that it holds", {"faults": ["depose_leader"]}, "disk"),
    ("reads at an index that is too old", BAD_LINKS, "a stale read"),
    ("lets a read join the round that is under way", BAD_LINKS, "a round that has begun"),
    ("talks to a node of another cluster", {"faults": ["other_cluster"]}, "heard another cluster"),
    (
        "opens the directory of another node",
        {"faults": ["swap_directories"]},
        "foreign files",
    ),
    ("shows a page of several moments", {"mix": ["set", "range_at_rev"]}, "shows later ones"),
    ("trusts the kernel's cache after a failed sync", {"faults": ["lose_sync"]}, ""),
    ("does not remember refusals", NUMBERED, "the log has made"),
    ("lets `ack` fall", NUMBERED, "the log has made"),
    (
        "takes the acknowledgement of an earlier round for the present one's",
        {},
        "has not acknowledged this read",
    ),
    ("counts the ticks that it slept through", {"faults": ["pause"]}, "ticks in"),
    ("goes on though its state is not what most have", {"diverge_state": True}, "goes on, though"),
    ("lets keys go though nothing may", FULL, "nothing may go"),
    ("votes with a log that may have lost its end", OTHER_BOOT, "though its disk is in order"),
]


@pytest.mark.parametrize(
    ("bug", "changes", "message"), CASES, ids=[bug.replace(" ", "_") for bug, _, _ in CASES]
)
def test_planted_bug_is_detected_by_the_intended_check(
    bug: str, changes: dict[str, Any], message: str
) -> None:
    options = RunOptions(
        profile="no_faults",
        changes={"fault_pause_us": [20_000, 200_000], "events": 2_000, "clients": 6, **changes},
    )
    with Planted(bug_named(bug)):
        outcomes = (run_seed(seed, options) for seed in SEEDS)
        failed = next((one for one in outcomes if one.failure and message in one.failure), None)

    assert failed is not None
    run_and_check(failed.seed, options)


def test_clocks_that_differ_more_than_read_leases_allow_are_noticed() -> None:
    """Otherwise the elections of this profile would be too slow to test read leases."""
    options = RunOptions(profile="read_lease", changes={"clock_rates": [200, 1_000, 200]})

    failures = (run_seed(seed, options).failure or "" for seed in range(1, 31))

    assert any("has a read lease" in failure or "stale read" in failure for failure in failures)
