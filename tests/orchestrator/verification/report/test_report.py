"""The content and the size of the HTML report."""

import re
from typing import Any

import pytest

from orchestrator.verification.checker.history import Operation
from orchestrator.verification.report.report import (
    Expectation,
    Fault,
    effect_times,
    page_data,
    render,
)
from tests.orchestrator.verification.checker.builders import op
from tests.support.reports import embedded, run

MS = 1_000_000


def write(client: str, key: str, value: str, call_ms: int, return_ms: int, rev: int) -> Operation:
    return op(client, f"set {value}", call_ms, return_ms, key=key, rev=rev)


def test_keys_values_and_titles_stay_text() -> None:
    evil = "</script><script>alert(1)</script><!--"

    page = render(run([write("c1", evil, evil, 1_001, 1_002, 1)], title=evil, sentence=evil))

    assert "alert(1)</script>" not in page
    data = embedded(page)
    assert data["title"] == data["verdict"]["sentence"] == data["keys"][0] == evil
    assert page.count("<script") == 2


def test_the_page_needs_no_other_file_and_no_network() -> None:
    page = render(run([]))

    addresses = set(re.findall(r"https?://[^\s\"'<]+", page))
    assert addresses <= {"http://www.w3.org/2000/svg"}, "only the name of a namespace"
    assert not re.search(r"\b(src|href)=|@import|url\(", page)


@pytest.mark.slow
def test_100_000_operations_take_less_than_5_mb() -> None:
    operations = [
        write(f"c{n % 8}", f"key-{n % 100}", f"value-{n}", 1_000 + n // 50, 1_001 + n // 50, n + 1)
        for n in range(100_000)
    ]

    page = render(run(operations))

    assert len(page.encode()) < 5_000_000
    columns = embedded(page)["operations"]
    assert {len(column) for column in columns.values()} == {100_000}


def test_operations_take_effect_in_the_order_of_their_revisions() -> None:
    first = write("c1", "k", "a", 0, 10, 1)
    second = write("c2", "k", "b", 2, 4, 2)
    third = write("c3", "k", "c", 1, 3, 3)

    assert effect_times([first, second, third]) == {0: 0, 1: 2 * MS, 2: 2 * MS}


def test_an_operation_that_contradicts_the_others_has_no_effect_time() -> None:
    """The second ended before the first was called, but has the higher revision."""
    assert effect_times([write("c1", "k", "a", 5, 6, 1), write("c2", "k", "b", 1, 2, 2)]) == {
        0: 5 * MS
    }


def event(at_ms: float, node: str, kind: str, **fields: Any) -> dict[str, Any]:
    return {"t_ms": at_ms, "node": node, "kind": kind, **fields}


def leads(at_ms: float, node: str, term: int) -> list[dict[str, Any]]:
    """Return the events of an election in which n3 votes."""
    return [
        event(at_ms, node, "role", role="leader", term=term, votes=[node, "n3"]),
        event(at_ms, "n3", "leader", leader=node, term=term),
    ]


BEFORE = [*leads(900, "n1", 1), event(900, "n2", "leader", leader="n1", term=1)]


def lane(data: dict[str, Any], node: str) -> list[tuple[str, str, float]]:
    spans = [one for one in data["roles"] if one["node"] == node]
    return [(one["role"], one["condition"], one["from"]) for one in spans]


@pytest.mark.parametrize(("action", "state"), [("kill", "down"), ("pause", "paused")])
def test_a_fault_shows_in_the_lane_until_it_is_undone_even_if_no_event_follows(
    action: str, state: str
) -> None:
    fault = {"number": 1, "action": action, "targets": ["n1"]}
    events = [
        *BEFORE,
        {"t_ms": 1_500, "kind": "fault", "fault": fault},
        *leads(1_700, "n2", 2),
        {"t_ms": 2_000, "kind": "undone", "fault": fault},
    ]

    before, during, after = lane(page_data(run([], events=events)), "n1")

    assert (before, during) == (("leader", "ready", 0), (state, state, 500))
    assert after[0] not in {state, "leader"}
    assert after[2] == 1_000


def test_a_leader_that_is_cut_off_is_never_drawn_beside_its_successor() -> None:
    rules = [{"peer": peer, "direction": "out", "drop": 1.0} for peer in ("n2", "n3")]
    events = [*BEFORE, event(1_500, "n1", "fault_set", rules=rules), *leads(1_700, "n2", 2)]

    data = page_data(run([], events=events))

    assert lane(data, "n1") == [
        ("leader", "ready", 0),
        ("leader", "cut off", 500),
        ("former leader", "cut off", 700),
    ]
    assert lane(data, "n2")[-1] == ("leader", "ready", 700)


def test_a_node_without_events_is_unknown_and_an_added_node_gets_a_lane() -> None:
    events = [*leads(900, "n1", 1), event(2_000, "n10", "joining")]

    data = page_data(run([], events=events))

    assert data["nodes"] == ["n1", "n2", "n3", "n10"]
    assert lane(data, "n2") == [("unknown", "unknown", 0)]
    assert lane(data, "n10")[0][2] == 1_000


@pytest.mark.parametrize(
    ("changes", "summary"),
    [
        ({}, "3 nodes ran with no fault. No new leader was elected."),
        (
            {"skipped": ["kill leader: skipped, there is no leader"]},
            "3 nodes ran with no fault; 1 step could not be executed. No new leader was elected.",
        ),
        (
            {"faults": [Fault(1_500, 1_500, "add n4", "add", is_harmless=True)]},
            (
                "3 nodes ran with no fault and 1 other step: add n4 at 0.5 s. "
                "No new leader was elected."
            ),
        ),
        (
            {
                "faults": [Fault(1_500, 1_900, "kill n1", "kill")],
                "events": leads(1_700, "n2", 2),
                "longest_gap_ms": 1_210.4,
            },
            (
                "3 nodes ran with 1 fault: kill n1 at 0.5 s. The cluster elected n2 in "
                "term 2; the longest time without a write was 1,210 ms."
            ),
        ),
        (
            {
                "faults": [Fault(1_500, 1_900, "", action) for action in ("pause", *["kill"] * 3)],
                "events": [one for term in range(2, 6) for one in leads(1_700, "n2", term)],
            },
            (
                "3 nodes ran with 4 faults: kill (3 times), pause. 4 elections were won, "
                "the last by n2 in term 5."
            ),
        ),
    ],
)
def test_the_summary_has_two_sentences(changes: dict[str, Any], summary: str) -> None:
    assert page_data(run([], **changes))["summary"] == summary


def test_only_the_first_election_after_a_fault_is_timed_from_it() -> None:
    events = [*BEFORE, *leads(1_700, "n2", 2), *leads(1_900, "n1", 3)]
    faults = [Fault(1_500, 2_000, "isolate n1", "isolate")]

    elections = page_data(run([], events=events, faults=faults))["elections"]

    assert [one["lines"][0] for one in elections] == [
        "n2 leads in term 2, 200 ms after the isolation",
        "n1 leads in term 3",
    ]


def test_an_election_is_timed_from_the_fault_that_ended_the_leadership() -> None:
    events = [
        *BEFORE,
        event(1_200, "n3", "leader_lost"),
        event(1_600, "n2", "leader_lost"),
        *leads(9_000, "n2", 2),
    ]
    times = {"isolate": 1_100, "kill": 1_500, "link": 1_550, "start": 8_000}
    faults = [
        Fault(at_ms, at_ms, action, action, ends_leadership=action == "kill")
        for action, at_ms in times.items()
    ]

    (shown,) = page_data(run([], events=events, faults=faults, ended_ms=10_000))["elections"]

    assert shown["lines"][0] == "n2 leads in term 2, 7500 ms after the kill"


def test_no_cause_is_named_if_several_faults_may_be_it() -> None:
    faults = [Fault(at_ms, at_ms, "link", "link") for at_ms in (1_100, 1_500)]

    data = page_data(run([], events=[*BEFORE, *leads(1_700, "n2", 2)], faults=faults))

    assert data["elections"][0]["lines"][0] == "n2 leads in term 2"


def test_an_election_does_not_show_a_node_that_was_added_later() -> None:
    events = [*BEFORE, *leads(1_700, "n2", 2), event(2_000, "n4", "joining")]

    (shown,) = page_data(run([], events=events))["elections"]

    assert shown["nodes"] == ["n1", "n2", "n3"]


def test_output_is_shown_without_colour_codes() -> None:
    assert page_data(run([], output="\x1b[1;31mfailed\x1b[0m"))["output"] == "failed"


def test_a_title_that_names_a_part_of_the_template_stays_the_title() -> None:
    assert "<title>SCRIPT</title>" in render(run([], title="SCRIPT"))


def test_an_election_has_its_messages() -> None:
    vote = {"node": "n3", "candidate": "n2", "term": 2, "pre_vote": False}
    won = {"node": "n2", "kind": "role", "role": "leader", "term": 2, "votes": ["n2", "n3"]}
    events = [
        {"t_ms": 1_100, "kind": "election_started", "node": "n2", "term": 2, "stage": "pre_vote"},
        {"t_ms": 1_101, "kind": "vote_granted", **vote, "pre_vote": True},
        {"t_ms": 1_102, "kind": "election_started", "node": "n2", "term": 2, "stage": "vote"},
        {"t_ms": 1_105, "kind": "vote_granted", **vote},
        {"t_ms": 1_110, **won},
        {"t_ms": 1_500, "kind": "vote_granted", **vote},
    ]

    (shown,) = page_data(run([], events=events))["elections"]

    assert shown["lines"][0] == "n2 leads in term 2, elected in 10 ms"
    assert [one["is_pre_vote"] for one in shown["messages"]] == [True, True, False, False]
    assert [(one["from"], one["to"], one["text"]) for one in shown["messages"]] == [
        ("n2", "n2", "asks for pre-votes"),
        ("n3", "n2", "pre-vote"),
        ("n2", "n2", "asks for votes in term 2"),
        ("n3", "n2", "vote"),
    ]


def test_an_operation_without_an_answer_ends_with_the_next_one_of_its_client() -> None:
    lost = Operation(client="c1", op="get", key="k", outcome="unknown", call_ns=1_100 * MS)
    data = page_data(run([lost, write("c1", "k", "a", 1_300, 1_301, 1)]))

    assert data["operations"]["took"] == [200_000, 1_000]


def test_a_missed_expectation_is_in_the_verdict() -> None:
    met = Expectation("the number of elections", "2", "1", met=True)
    missed = Expectation("the longest unavailability", "500 ms", "812 ms", met=False)

    assert page_data(run([], expectations=[met]))["verdict"]["state"] == "ok"
    verdict = page_data(run([], expectations=[met, missed]))["verdict"]
    assert verdict["state"] == "violated"
    assert verdict["sentence"] == (
        "Missed: the longest unavailability was 812 ms, and the limit is 500 ms. Nothing was lost."
    )
