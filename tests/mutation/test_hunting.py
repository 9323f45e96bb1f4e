"""The search for planted bugs, by seeds and by tests, and its report."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, cast

import pytest

from raftcache.raft import configuration

from .catalogue import BUGS, bug_named
from .hunt import TESTS_OF, Catch, hunt_by_seeds, hunt_by_tests
from .program import by_seeds, main
from .report import Found, page, row, row_of_tests, verdict
from .results_file import Ledger
from .run_one import brief, run_one

MAJORITY = "counts half of the voters as a majority"


@pytest.mark.slow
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


@pytest.mark.processes
def test_other_tests_are_searched_if_the_known_one_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(TESTS_OF, "raft", ("tests/raftcache/raft/test_quorum.py",))
    passes = "mutation/test_planting.py::test_names_are_unique"

    assert hunt_by_tests(bug_named(MAJORITY), passes).startswith("raftcache/raft/test_quorum.py::")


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
    lines = verdict([caught, by_test, missed])
    assert lines[0] == "3 bugs planted, 2 noticed"
    assert lines[-1] == f"NOT NOTICED in 200 seeds: {BUGS[2].name}"


def test_the_page_has_a_row_for_each_bug() -> None:
    made = page([Found(BUGS[0], 7, "a | b", "")])

    assert "1 bugs planted, 1 noticed" in made
    assert made.endswith(f"| {BUGS[0].name} | 7 | a \\| b |  |\n")
    assert f"| {BUGS[0].name} | not run |" in page([Found(BUGS[0], 0, "", "a.py::test_b")])


@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        ("seed 1: n1: AssertionError('at most one leader')", "at most one leader"),
        ("seed 12: not within 20000 ms\nmore", "not within 20000 ms"),
        ("x" * 100, "x" * 89 + "…"),
    ],
)
def test_a_failure_is_shortened_to_a_line(failure: str, expected: str) -> None:
    assert brief(failure) == expected


def test_an_unknown_name_is_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", "no such bug"]) == 64
    assert "no bug" in capsys.readouterr().out


def test_the_page_is_written_for_all_bugs_only(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", MAJORITY, "--write"]) == 64
    assert "--only" in capsys.readouterr().out
