"""Selectors: which nodes a word means."""

import random

import msgspec
import pytest

from orchestrator.admin.selectors import WORDS, Candidates, lacks_leader, resolve
from orchestrator.errors import NoQuorum, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.views import node, view_of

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
    lonely = Candidates(["n1", "n2", "n3"], ["n1"], [], None, None, may_elect=False)

    with pytest.raises(NoQuorum, match="there is no leader now"):
        resolve(["leader"], lonely)
    with pytest.raises(UsageError, match="no previous leader is known"):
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


@pytest.mark.parametrize(
    ("may_elect", "silent", "refused"),
    [
        (True, [], {"leader", "old-leader", "followers", "one-follower"}),
        (True, ["n2"], {"leader", "old-leader", "followers", "one-follower"}),
        (False, ["n2"], {"leader", "followers", "one-follower"}),
        (False, [], {"leader"}),
    ],
)
def test_no_selector_guesses_the_leader(may_elect, silent, refused):
    nodes = msgspec.structs.replace(
        FIVE, leader=None, may_elect=may_elect, silent=frozenset(silent)
    )

    for word in (word.replace("K", "2") for word in WORDS):
        assert lacks_leader([f"n1|n5, {word}"], nodes) == (word in refused)
        if word in refused:
            with pytest.raises(NoQuorum, match="there is no leader now"):
                resolve([word], nodes)
        else:
            assert resolve([word], nodes)


def test_a_former_leader_is_not_selected_while_its_successor_is_silent():
    view = view_of(
        node("n1", status={"role": "leader", "term": 4}),
        node("n2", state="silent"),
        node("n3", status={"role": "follower", "term": 5, "leader": {"id": "n2"}}),
    )

    for word in ("leader", "followers"):
        with pytest.raises(NoQuorum, match="no answer from n2"):
            view.select(new_state(Spec(), 3, 7400), [word])


def test_no_selector_waits_for_an_election_among_nodes_that_cannot_vote():
    empty = {"role": "joining", "cluster_id": "c"}
    nodes = [
        node("n1", status={"role": "follower"}),
        node("n2", status=empty),
        node("n3", status=empty),
    ]

    view = view_of(*nodes, leader=None)

    assert view.select(new_state(Spec(), 3, 7400), ["followers"]) == ["n1", "n2", "n3"]
