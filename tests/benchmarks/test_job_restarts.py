"""How the benchmark of restarts counts jobs."""

from collections import Counter

import pytest

from benchmarks.commands.jobs.outcomes import (
    OVERTAKEN_BY,
    READ_UNFINISHED,
    Outcome,
    Unfinished,
    count,
)
from tests.system.jobs.systems import SYSTEMS

FAULTLESS = Outcome(jobs=2, lost=0, delayed=0, stranded=0, failed=0, repeated=0)


@pytest.mark.parametrize(
    ("runs", "unfinished", "expected"),
    [
        ("ab", Unfinished(), {}),
        ("b", Unfinished(), {"lost": 1}),
        ("bb", Unfinished(), {"lost": 1, "repeated": 1}),
        ("abaa", Unfinished(), {"repeated": 1}),
        ("b", Unfinished(unacknowledged={"a"}), {"stranded": 1}),
        ("ab", Unfinished(unacknowledged={"a"}), {"repeated": 1}),
        ("aab", Unfinished(unacknowledged={"a"}), {"repeated": 1}),
        ("b", Unfinished(unacknowledged={"b"}), {"lost": 1, "repeated": 1}),
        ("b", Unfinished(failed={"a"}), {"failed": 1}),
        ("ab", Unfinished(failed={"a"}), {"failed": 1}),
    ],
)
def test_a_job_is_counted_by_its_runs_and_by_what_its_library_stores(runs, unfinished, expected):
    assert count(["a", "b"], Counter(runs), unfinished) == FAULTLESS._replace(**expected)


@pytest.mark.parametrize(("places", "delayed"), [(OVERTAKEN_BY - 1, 0), (OVERTAKEN_BY, 1)])
def test_a_job_is_delayed_if_its_first_run_is_far_behind_its_place(places, delayed):
    first, *others = accepted = [f"job-{number}" for number in range(places + 1)]

    assert count(accepted, Counter([*others, first]), Unfinished()).delayed == delayed
    assert count(accepted, Counter([*accepted, first]), Unfinished()).delayed == 0


def test_the_unfinished_jobs_of_every_library_are_read():
    assert set(READ_UNFINISHED) == set(SYSTEMS)
