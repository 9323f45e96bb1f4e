"""The invariants of Figure 3 under random faults."""

from collections import Counter

import pytest

from tests.support.effort import COVERS_THE_USUAL, scaled

from .swarm import Swarm

SEEDS = scaled(20)
SEEDS_OF_CHANGES = scaled(10)
EVENTS = 1500


@pytest.mark.slow
def test_the_invariants_hold_under_all_mixes_of_faults() -> None:
    """Election Safety, Log Matching, Leader Completeness, State Machine Safety (Figure 3).

    Also durability, linearizable reads, and convergence after the faults end.
    """
    tally: Counter[str] = Counter()
    for seed in range(SEEDS):
        try:
            tally.update(Swarm(seed).run(EVENTS).counts)
        except Exception as failure:
            failure.add_note(f"seed {seed}: Swarm({seed}).run({EVENTS})")
            raise

    # The numbers are half of what was measured.
    least = {"leaders": 5, "committed": 17, "crashes": 10, "truncations": 1, "reads": 5}
    check_coverage(tally, SEEDS, least)


def test_the_invariants_hold_while_servers_come_and_go() -> None:
    """The same invariants, with arbitrary changes of voters and learners."""
    tally: Counter[str] = Counter()
    for seed in range(SEEDS_OF_CHANGES):
        try:
            tally.update(Swarm(seed, of_changes=True).run(EVENTS).counts)
        except Exception as failure:
            failure.add_note(f"seed {seed}: Swarm({seed}, of_changes=True).run({EVENTS})")
            raise

    least = {"leaders": 4, "committed": 15, "changes": 1.2, "begun changes": 1, "retired": 0.2}
    check_coverage(tally, SEEDS_OF_CHANGES, least)


def check_coverage(tally: Counter[str], seeds: int, least: dict[str, float]) -> None:
    """Check how often each kind of event happened per seed."""
    if COVERS_THE_USUAL:
        rare = {kind: tally[kind] for kind, count in least.items() if tally[kind] < seeds * count}
        assert rare == {}, tally
