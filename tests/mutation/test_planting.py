"""Planted bugs: each applies to the present code, can be removed, and fails when it doesn't."""

import pytest

from raftcache.raft import configuration

from .bug import (
    Bug,
    Edit,
    Planted,
    PlantingFailed,
    bug,
)
from .catalogue import BUGS, bug_named


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name.replace(" ", "_"))
def test_a_bug_applies_to_the_present_code(bug: Bug) -> None:
    """When this fails, the quoted code has changed: update the bug."""
    Planted(bug).remove()


def test_names_are_unique() -> None:
    assert len({bug.name for bug in BUGS}) == len(BUGS)
    assert [bug_named(one.name) for one in BUGS] == list(BUGS)


def majority_bug(old: str, new: str) -> Bug:
    return bug("a bug", "", Edit("raftcache.raft.configuration:majority", old, new))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("voter_count // 2 + 1", "voter_count"),
        ("voter_count // 2  +  1", "voter_count"),
        ("(\n    voter_count // 2\n    + 1\n)", "voter_count"),
        ("return voter_count // 2 + 1", "number = voter_count\nreturn number"),
    ],
)
def test_planted_bug_is_active_until_it_is_removed(old: str, new: str) -> None:
    with Planted(majority_bug(old, new)):
        assert configuration.majority(5) == 5

    assert configuration.majority(5) == 3


def test_the_head_of_a_statement_is_replaced_without_its_block() -> None:
    target = f"{__name__}:_size_of"
    with Planted(bug("a bug", "", Edit(target, "if number > 9:", "if number > 5:"))):
        assert _size_of(7) == "large"

    assert _size_of(7) == "small"


def _size_of(number: int) -> str:
    if number > 9:
        return "large"
    return "small"


def test_a_call_is_replaced_by_all_new_statements() -> None:
    edit = Edit(f"{__name__}:_numbers", "numbers.append(1)", "numbers.append(2)\nnumbers.append(3)")
    with Planted(bug("a bug", "", edit)):
        assert _numbers() == [0, 2, 3]

    assert _numbers() == [0, 1]


def _numbers() -> list[int]:
    numbers = [0]
    numbers.append(1)
    return numbers


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("code_that_is_gone", "1", "occurs 0 times"),
        ("2", "3 3", "not valid Python"),
        ("voter_count // 2 + 1", "half(voter_count)", "doesn't know half"),
    ],
)
def test_a_bug_that_does_not_apply_is_an_error(old: str, new: str, why: str) -> None:
    with pytest.raises(PlantingFailed, match=why):
        Planted(majority_bug(old, new))
    assert configuration.majority(5) == 3


def test_a_quote_that_occurs_twice_is_an_error() -> None:
    with pytest.raises(PlantingFailed, match="occurs 2 times"):
        Planted(bug("a bug", "", Edit(f"{__name__}:_twice", "number", "0")))


def _twice(number: int) -> int:
    return number + number


@pytest.mark.parametrize(
    "target", ["raftcache.raft.configuration:gone", "raftcache.raft.configuration:Outcome"]
)
def test_a_target_that_is_no_function_is_an_error(target: str) -> None:
    with pytest.raises(PlantingFailed, match="no"):
        Planted(bug("a bug", "", Edit(target, "a", "b")))
