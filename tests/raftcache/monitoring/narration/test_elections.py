"""Descriptions of elections, derived from the events of the nodes."""

from typing import Any

import pytest

from raftcache.monitoring.narration.elections import Election, Elections, explain


def event(t_ms: float, node: str, kind: str, term: int = 2, **fields: Any) -> dict[str, Any]:
    return {"t_ms": t_ms, "node": node, "term": term, "kind": kind, **fields}


def settled(*events: dict[str, Any]) -> Election:
    elections = Elections()
    found = [election for one in events if (election := elections.add(one)) is not None]
    assert len(found) == 1
    return found[0]


SILENT = "timeout: n1 is silent"
FAILOVER = [
    event(100, "n3", "election_started", 1, stage="pre_vote", reason=SILENT),
    event(100, "n3", "leader_lost", 1, leader="n1"),
    event(103, "n2", "vote_granted", 1, candidate="n3", pre_vote=True),
    event(105, "n3", "role", role="candidate", reason=SILENT),
    event(105, "n3", "election_started", stage="request_vote", last_log_index=7, last_log_term=2),
    event(109, "n2", "vote_granted", candidate="n3", last_log_index=7, last_log_term=2),
    event(110, "n3", "role", role="leader", votes=["n2", "n3"], reason=SILENT),
]


def test_election_is_explained_with_its_cause_and_every_vote() -> None:
    assert explain(settled(*FAILOVER), ["n1", "n2", "n3"]) == [
        "n3 leads in term 2, elected in 10 ms",
        "why: n3 heard nothing from n1, its leader, for a whole election timeout",
        "n2 voted for n3: its log is not ahead of n3's",
        "n1: no vote was heard, and none was needed",
    ]


def test_election_after_failed_elections_says_why_the_timeout_had_grown() -> None:
    assert explain(settled(*FAILOVER[:-1], {**FAILOVER[-1], "backoff": 8.0}))[2] == (
        "earlier terms had passed without a working leader, so n3's election timeout had grown to "
        "8 times the configured length"
    )


def test_vote_refusal_is_explained_with_its_reason() -> None:
    refused = event(104, "n4", "vote_refused", candidate="n3", reason="log ends at 5@1, behind 6@1")

    told = explain(settled(*FAILOVER[:-1], refused, FAILOVER[-1]))

    assert "n4 refused: log ends at 5@1, behind 6@1" in told


def test_node_that_refused_then_voted_counts_as_a_voter() -> None:
    refused = event(101, "n2", "vote_refused", candidate="n3", reason="hears leader n1")

    assert settled(FAILOVER[0], refused, *FAILOVER[1:]).refusals == {}


@pytest.mark.parametrize(
    ("log", "end"),
    [
        ({"last_log_index": 9, "last_log_term": 1}, ": its log is not ahead of n3's"),
        ({"last_log_index": 8, "last_log_term": 2}, "ahead: it ends at entry 8 of term 2, and "),
        ({"last_log_index": 1, "last_log_term": 3}, "and n3's at entry 7 of term 2"),
    ],
)
def test_vote_is_explained_with_the_recorded_logs(log, end) -> None:
    vote = event(109, "n2", "vote_granted", candidate="n3", **log)

    assert end in explain(settled(*FAILOVER[:-2], vote, FAILOVER[-1]))[2]


@pytest.mark.parametrize("missing", [4, 5], ids=["candidate", "voter"])
def test_vote_gets_no_reason_if_a_log_is_not_recorded(missing) -> None:
    events = list(FAILOVER)
    events[missing] = {name: one for name, one in events[missing].items() if "log" not in name}

    assert explain(settled(*events))[2:] == ["n2 voted for n3"]


def test_answers_for_an_earlier_term_are_not_part_of_the_election() -> None:
    earlier = [
        event(50, "n4", "vote_granted", 1, candidate="n3", candidate_term=1),
        event(50, "n5", "vote_refused", 1, candidate="n3", candidate_term=1, reason="voted"),
    ]

    found = settled(*earlier, *FAILOVER)

    assert (found.late, found.refusals) == ([], {})


@pytest.mark.parametrize(
    ("stage", "sentence"),
    [
        ("pre_vote", "n4 asked only for pre-votes"),
        ("request_vote", "n4 asked for votes as well, and did not win"),
    ],
)
def test_rival_candidate_is_reported(stage, sentence) -> None:
    rival = event(104, "n4", "election_started", 1, stage=stage, reason=SILENT)

    told = explain(settled(*FAILOVER[:-1], rival, FAILOVER[-1]))

    assert told[-1] == sentence


def test_failed_pre_vote_of_a_returning_node_is_not_the_election_start() -> None:
    in_vain = [
        event(1, "n2", "election_started", 1, stage="pre_vote", reason="timeout: no leader known"),
        event(2, "n1", "vote_refused", 1, candidate="n2", reason="hears leader n1"),
        event(5, "n2", "leader", 1, leader="n1"),
    ]

    found = settled(*in_vain, *FAILOVER)

    assert (found.began_ms, found.pre_rivals) == (100, [])


@pytest.mark.parametrize(("lost_ms", "began_ms"), [(-1_900, -1_900), (-1_901, 100)])
def test_node_that_was_cut_off_long_before_is_not_the_election_start(lost_ms, began_ms) -> None:
    found = settled(event(lost_ms, "n4", "leader_lost", 1, leader="n1"), *FAILOVER)

    assert found.began_ms == began_ms


def test_leadership_transfer_names_the_previous_leader() -> None:
    told = explain(
        settled(
            event(1, "n3", "role", role="candidate", reason="transfer from n1"),
            event(3, "n3", "role", role="leader", votes=["n2", "n3"], reason="transfer from n1"),
        )
    )

    assert told[1] == "why: n1 transferred the leadership"


def test_unrelated_events_are_ignored() -> None:
    elections = Elections()

    for strange in ({}, {"kind": "role"}, event(1, "n1", "commit", index=5), {"t_ms": "x"}):
        assert elections.add(strange) is None


def test_second_election_keeps_no_state_of_the_first() -> None:
    elections = Elections()
    rival = event(104, "n4", "election_started", 1, stage="pre_vote", reason=SILENT)
    refused = event(104, "n5", "vote_refused", candidate="n3", reason="hears leader n1")
    for_n4 = event(104, "n5", "vote_granted", candidate="n4", pre_vote=False)
    for one in [*FAILOVER[:-1], rival, refused, for_n4, FAILOVER[-1]]:
        first = elections.add(one)

    second = elections.add(event(500, "n3", "role", 3, role="leader", votes=["n1", "n3"]))

    assert (first.pre_rivals, first.late) == (["n4"], [])
    assert second == Election(
        began_ms=500,
        won_ms=500,
        leader="n3",
        term=3,
        before="n3",
        reason="",
        votes=["n1", "n3"],
        late=[],
        refusals={},
        rivals=[],
    )
