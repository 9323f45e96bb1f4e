"""The search for planted bugs, by seeds and by tests, and its report."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, cast

import pytest

from raftcache.raft import configuration

from .catalogue import BUGS, bug_named
from .hunt import Catch, hunt_by_seeds, hunt_by_tests
from .program import by_seeds, main
from .report import PAGE, Found, noted_tests, page, row, row_of_tests, verdict
from .results_file import Ledger
from .run_one import brief, run_one

pytestmark = pytest.mark.slow

MAJORITY = "counts half of the voters as a majority"


def test_simulator_finds_a_planted_bug_and_the_bug_is_removed_afterwards() -> None:
    catch = hunt_by_seeds(MAJORITY, run_one, range(1, 21))

    assert catch.failure
    assert 1 <= catch.seed <= 20
    assert configuration.majority(3) == 2


def test_a_search_ends_after_its_seeds() -> None:
    asked: list[int] = []

    def find_nothing(seed: int) -> str:
        asked.append(seed)
        return ""

    assert hunt_by_seeds(MAJORITY, find_nothing, [1, 2, 5]) == Catch(0, "")
    assert asked == [1, 2, 5]


def test_an_exception_counts_as_noticed() -> None:
    def raise_with_bug(_seed: int) -> str:
        if configuration.majority(3) != 2:
            raise KeyError("n4")
        return ""

    assert hunt_by_seeds(MAJORITY, raise_with_bug, [7]) == Catch(7, "KeyError: 'n4'")


def test_a_seed_that_fails_without_the_bug_proves_nothing() -> None:
    assert hunt_by_seeds(MAJORITY, lambda _seed: "always fails", [1, 2]) == Catch(0, "")


def test_the_tests_find_a_bug() -> None:
    """They run in a process of their own; the test that noticed the bug before goes first."""
    hint = "raft/test_quorum.py::test_a_majority_is_more_than_half"
    assert hunt_by_tests(bug_named(MAJORITY), hint) == hint


def test_the_test_that_noticed_a_bug_before_runs_even_if_it_is_marked_as_slow() -> None:
    hint = "node/test_snapshots.py::test_a_newer_snapshot_is_not_received_while_one_is_loaded"
    assert hunt_by_tests(bug_named("installs a second snapshot over the first"), hint) == hint


def test_a_search_continues_from_its_file(tmp_path: Path) -> None:
    """Results for a bug that has changed since are not used."""
    path, bug = tmp_path / "kept.json", bug_named(MAJORITY)
    Ledger(path).add_seeds(bug, 30, Catch(4, "two leaders"))
    found = Found(bug, 4, "two leaders", "")

    with ThreadPoolExecutor(1) as pool:
        assert list(by_seeds(cast("Any", pool), Ledger(path), [bug], 30)) == [found]

    changed = dataclasses.replace(bug, edits=(*bug.edits, *bug.edits))
    assert not Ledger(path).of(changed).broken


def test_the_summary_names_what_was_not_noticed() -> None:
    caught = Found(BUGS[0], 7, "two leaders", "raft/test_a.py::test_b")
    by_test = Found(BUGS[1], 200, "", "raft/test_a.py::test_c")
    missed = Found(BUGS[2], 200, "", "")

    assert "7" in row(caught)
    assert "two leaders" in row(caught)
    assert row_of_tests(missed).endswith("NOT NOTICED")
    said = verdict([caught, by_test, missed])
    assert said[0] == "3 bugs planted, 2 noticed"
    assert said[-1] == f"NOT NOTICED in 200 seeds: {BUGS[2].name}"


def test_the_page_has_a_row_for_each_bug() -> None:
    made = page([Found(BUGS[0], 7, "a | b", "")])

    assert "1 bugs planted, 1 noticed" in made
    assert made.endswith(f"| {BUGS[0].name} | 7 | a \\| b |  |\n")
    assert f"| {BUGS[0].name} | not run |" in page([Found(BUGS[0], 0, "", "a.py::test_b")])


@pytest.mark.parametrize(
    ("failure", "said"),
    [
        ("seed 1: n1: AssertionError('at most one leader')", "at most one leader"),
        ("seed 12: not within 20000 ms\nmore", "not within 20000 ms"),
        ("x" * 100, "x" * 89 + "…"),
    ],
)
def test_a_failure_is_shortened_to_a_line(failure: str, said: str) -> None:
    assert brief(failure) == said


def test_an_unknown_name_is_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", "no such bug"]) == 64
    assert "no bug" in capsys.readouterr().out


def test_the_page_is_written_for_all_bugs_only(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", MAJORITY, "--write"]) == 64
    assert "--only" in capsys.readouterr().out


def test_the_page_names_no_bug_that_is_gone() -> None:
    """New bugs may be missing until the page is written again."""
    rows = [line.split(" | ") for line in PAGE.read_text().splitlines() if line.startswith("| ")]
    names = {row[0].removeprefix("| ") for row in rows[2:]}

    assert len(names) > 200
    assert names <= {bug.name for bug in BUGS}
    assert {*noted_tests()} <= names
