"""Selectors: which nodes a word means."""

import random

import msgspec
import pytest

from orchestrator.admin.selectors import Candidates, resolve
from orchestrator.errors import NoQuorum, UsageError

FIVE = Candidates(
    names=["n1", "n2", "n3", "n4", "n5"],
    up=["n1", "n2", "n3", "n4"],
    paused=["n3"],
    leader="n2",
    old_leader="n1",
)


@pytest.mark.parametrize(
    ("texts", "meant"),
    [
        (["n3"], ["n3"]),
        (["n5,n1", "n1"], ["n1", "n5"]),
        (["leader"], ["n2"]),
        (["old-leader"], ["n1"]),
        (["followers"], ["n1", "n3", "n4"]),
        (["all"], ["n1", "n2", "n3", "n4", "n5"]),
        (["down"], ["n5"]),
        (["paused"], ["n3"]),
        (["leader,down"], ["n2", "n5"]),
        (["random(4)"], ["n1", "n2", "n3", "n4"]),
    ],
)
def test_deterministic_selectors_resolve_to_their_nodes(texts: list[str], meant: list[str]) -> None:
    assert resolve(texts, FIVE, random.Random(1)) == meant


@pytest.mark.parametrize(
    ("text", "count", "among"),
    [
        ("one", 1, FIVE.up),
        ("one-follower", 1, ["n1", "n3", "n4"]),
        ("minority", 2, FIVE.up),
        ("majority", 3, FIVE.up),
        ("random(2)", 2, FIVE.up),
    ],
)
def test_random_selectors_draw_from_all_matching_nodes(
    text: str, count: int, among: list[str]
) -> None:
    rng = random.Random(7)
    draws = [resolve([text], FIVE, rng) for _ in range(200)]

    assert draws[0] == resolve([text], FIVE, random.Random(7))
    assert {len(draw) for draw in draws} == {count}
    assert {name for draw in draws for name in draw} == set(among)


def test_minority_of_two_nodes_is_empty() -> None:
    two = Candidates(["n1", "n2"], ["n1", "n2"], [], "n1", None)

    assert resolve(["minority"], two) == []


def test_unsatisfiable_selector_is_refused() -> None:
    lonely = Candidates(["n1", "n2", "n3"], ["n1"], [], None, None)

    with pytest.raises(NoQuorum, match="there is no leader now"):
        resolve(["leader"], lonely)
    with pytest.raises(UsageError, match="no leader before the present one is known"):
        resolve(["old-leader"], lonely)
    with pytest.raises(UsageError, match="majority selects 2 nodes, but only 1 match"):
        resolve(["majority"], lonely)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("n9", "no node is called 'n9'"),
        ("laeder", "no node is called 'laeder'; did you mean leader?"),
        ("random(x)", "no node is called 'random(x)'; did you mean random(K)?"),
        ("", "no node is called ''"),
        ("x" * 500, f"no node is called '{'x' * 40}'"),
    ],
)
def test_unknown_selector_is_refused_with_a_suggestion(text: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        resolve([text], FIVE)

    assert caught.value.message.startswith(message)
    assert caught.value.hint.startswith("the nodes are n1, n2, n3, n4, n5; or say\nleader,")


def test_random_selector_of_zero_nodes_is_refused() -> None:
    with pytest.raises(UsageError, match="selects no node; use 1 or more"):
        resolve(["random(0)"], FIVE)


def test_learners_count_for_no_majority_and_are_drawn_for_none() -> None:
    learning = msgspec.structs.replace(FIVE, up=FIVE.names, learners=frozenset({"n4", "n5"}))
    rng = random.Random(7)

    for text, count in (("minority", 1), ("majority", 2)):
        draws = [resolve([text], learning, rng) for _ in range(100)]
        assert {len(draw) for draw in draws} == {count}
        assert {name for draw in draws for name in draw} == {"n1", "n2", "n3"}
