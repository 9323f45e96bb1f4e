"""The sentences for events."""

from typing import Any

import pytest

from raftcache.common.text.names import join_names
from raftcache.monitoring.narration.sentences import Rules, narrate
from raftcache.monitoring.narration.stream import Narrator

REPAIR = "n3 repairs its log: the leader of term 2 overwrites"


def event(kind: str, **fields: Any) -> dict[str, Any]:
    return {"t_ms": 1_000, "node": "n3", "term": 2} | {"kind": kind} | fields


@pytest.mark.parametrize(
    ("given", "text", "rule"),
    [
        (
            event("election_started", stage="pre_vote", reason="timeout"),
            "n3 asks for pre-votes (timeout)",
            Rules.PRE_VOTE,
        ),
        (
            event("role", role="candidate"),
            "n3 is a candidate in term 2",
            Rules.CANDIDATE,
        ),
        (
            event("vote_granted", candidate="n1", pre_vote=True),
            "n3 grants n1 a pre-vote",
            Rules.PRE_YES,
        ),
        (
            event("vote_granted", candidate="n1", pre_vote=False),
            "n3 votes for n1 in term 2",
            Rules.VOTE,
        ),
        (
            event("vote_refused", candidate="n1", pre_vote=True, reason="hears leader n2"),
            "n3 refuses n1 a pre-vote: hears leader n2",
            Rules.REFUSED,
        ),
        (
            event("role", role="leader", votes=["n3", "n1"]),
            "n3 leads in term 2, by the votes of n1 and n3",
            Rules.ELECTED,
        ),
        (
            event("role", role="follower", was="leader"),
            "n3 steps down in term 2",
            Rules.STEPS_DOWN,
        ),
        (event("leader", leader="n1"), "n3 follows n1 in term 2", Rules.FOLLOWS),
        (
            event("leader_lost", leader="n1", reason="connection refused"),
            "n3 has no contact to n1 (connection refused)",
            Rules.SILENCE,
        ),
        (
            event("truncated", first=7, count=3),
            f"{REPAIR} its 3 uncommitted entries, 7 to 9",
            Rules.CATCH_UP,
        ),
        (event("truncated", first=7, count=1), f"{REPAIR} its uncommitted entry 7", Rules.CATCH_UP),
        (
            event("truncated", first=7),
            f"{REPAIR} its uncommitted entries from 7 on",
            Rules.CATCH_UP,
        ),
        (
            event("installed", index=7),
            "n3 replaces its log up to entry 7 with the leader's snapshot",
            Rules.SNAPSHOT,
        ),
    ],
)
def test_event_is_narrated_with_its_time_text_and_rule(
    given: dict[str, Any], text: str, rule: str
) -> None:
    line = narrate(given)

    assert (line.at_ms, line.text, line.rule) == (1_000, text, rule)


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"kind": "role"},
        event("commit", index=5),
        event("from_the_future"),
        event("role", role="pre_candidate"),
        event("role", role="follower", was="follower"),
        event("election_started", stage="request_vote"),
        event("leader", leader="n3"),
        event("leader", leader=None),
        event("leader_lost", leader="n3"),
    ],
)
def test_irrelevant_event_is_not_narrated(given: dict[str, Any]) -> None:
    assert narrate(given) is None


@pytest.mark.parametrize("given", [event("truncated", first=7), event("installed", index=7)])
def test_a_repair_becomes_a_line_of_the_history(given: dict[str, Any]) -> None:
    told, line = Narrator().add(given)

    assert (line["kind"], line["nodes"], line["is_fault"]) == ("history", ["n3"], False)
    assert line["text"] == told["text"]


def test_every_rule_cites_the_paper() -> None:
    rules = [rule for name, rule in vars(Rules).items() if name.isupper()]

    assert rules
    assert all("§" in rule or "Figure" in rule for rule in rules)
    assert max(map(len, rules)) <= 68, "each fits on one line"


@pytest.mark.parametrize(
    ("names", "text"),
    [([], ""), (["a"], "a"), (["b", "a"], "a and b"), (["c", "a", "b"], "a, b and c")],
)
def test_names_are_listed_as_in_a_sentence(names: list[str], text: str) -> None:
    assert join_names(names) == text
