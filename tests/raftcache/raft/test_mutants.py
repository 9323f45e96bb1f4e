"""The random faults detect seeded bugs in the Raft core.

``bin/test --bugs`` looks for the same bugs with the simulator of whole nodes.
"""

from collections.abc import Iterator

import pytest

from tests.mutation.bug import Bug, Planted
from tests.mutation.catalogue import bug_named

from .swarm import Swarm

SEEDS_MAX = 50
"""Several times what any bug was measured to need; the tests stop at the first that notices."""
EVENTS = 1500

CLASSIC = [
    "votes twice in a term",
    "answers with a vote that its disk does not have",
    "asks for votes before its own is on its disk",
    "does not keep a term in which it did not vote",
    "votes for a log that is longer, but older",
    "commits an older term's entry by counting its copies",
    "takes entries whose predecessor has another term",
    "acknowledges entries that its disk does not have",
    "counts itself before its disk has the entry",
    "releases reads before an entry of its own term is committed",
    "takes the acknowledgement of an earlier round for the present one's",
    "lets a read join the round that is under way",
    "releases reads without asking anybody",
]


OF_MEMBERSHIP = [
    "goes over to other voters without a joint configuration",
    "changes the configuration before an entry of its own term is committed",
    "begins a change while another is under way",
    "leaves a joint configuration that is not committed",
    "commits by the new voters alone while the configuration is joint",
    "keeps a configuration whose entry was truncated",
    "campaigns though it has no vote",
    "counts itself though it was removed",
    "stays in office though it was removed",
    "leaves only the joint configurations that it has begun itself",
    "takes for granted that a newcomer has the log",
]


@pytest.fixture
def planted(request: pytest.FixtureRequest) -> Iterator[Bug]:
    """Plant the bug that the test asks for, until it ends."""
    bug: Bug = request.param
    there = Planted(bug)
    yield bug
    there.remove()


def named(bug: Bug) -> str:
    return bug.name.replace(" ", "_")


@pytest.mark.slow
@pytest.mark.parametrize("planted", list(map(bug_named, CLASSIC)), ids=named, indirect=True)
def test_random_faults_detect_the_seeded_bug(planted: Bug) -> None:
    for seed in range(SEEDS_MAX):
        try:
            Swarm(seed).run(EVENTS)
        except AssertionError:
            return
    pytest.fail(f"survived {SEEDS_MAX} seeds, against {planted.rule}")


@pytest.mark.slow
@pytest.mark.parametrize("planted", list(map(bug_named, OF_MEMBERSHIP)), ids=named, indirect=True)
def test_random_membership_changes_detect_the_seeded_bug(planted: Bug) -> None:
    """Thesis chapter 4."""
    for seed in range(SEEDS_MAX):
        try:
            Swarm(seed, of_changes=True).run(EVENTS)
        except AssertionError:
            return
    pytest.fail(f"survived {SEEDS_MAX} seeds, against {planted.rule}")
