"""The verdict names each violation; an incomplete check makes it unknown."""

import msgspec
import pytest

from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.analysis import (
    Coverage,
    Judgement,
    States,
    coverage_of,
    judge,
)
from orchestrator.verification.chaos.scenario import plan
from orchestrator.verification.checker.check import judge as verify
from orchestrator.verification.checker.history import Header, History, Operation
from orchestrator.verification.checker.summary import Summary, Writes
from tests.orchestrator.verification.checker.builders import op

EQUAL = States(True, "the same on n1 and n2")
GOOD = [op("c1", "set a", 1, 2, rev=1), op("c1", "set b", 3, 4, rev=2)]


def verdict(
    operations: list[Operation],
    writes: Writes | None = None,
    states: States = EQUAL,
    heal_failure: str = "",
    coverage: Coverage | None = None,
) -> Judgement:
    verified = verify(History(Header(started_ns=0), tuple(operations)))
    summary = Summary(writes or Writes(acknowledged=2), ("register/1",))
    verified = msgspec.structs.replace(verified, summary=summary)
    return judge(verified, states, heal_failure=heal_failure, coverage=coverage)


def test_linearizable_history_is_ok() -> None:
    found = verdict([*GOOD, op("c2", "get b", 5, 6, rev=2)])

    assert (found.verdict, found.linearizable) == ("ok", "valid")
    assert "all 3 operations are linearizable" in found.sentence


def test_stale_read_is_a_violation_with_an_explanation() -> None:
    found = verdict([*GOOD, op("c2", "get a", 5, 6, rev=1)])

    assert (found.verdict, found.linearizable) == ("violated", "invalid")
    assert found.sentence.startswith("VIOLATED: ")
    assert "get k by c2 at 0.005 s" in found.sentence


def test_a_lost_write_is_a_violation() -> None:
    found = verdict(GOOD, Writes(acknowledged=2, lost=1))

    assert found.verdict == "violated"
    assert "1 acknowledged write was lost (register/1)" in found.sentence


def test_a_write_that_was_applied_twice_is_a_violation() -> None:
    assert "1 write was applied twice" in verdict(GOOD, Writes(acknowledged=2, twice=1)).sentence


def test_states_that_differ_and_a_failed_heal_are_violations() -> None:
    assert verdict(GOOD, states=States(False, "n1: x, n2: y")).verdict == "violated"
    assert verdict(GOOD, heal_failure="n1 is not ready").verdict == "violated"


def test_inconclusive_check_gives_an_unknown_verdict() -> None:
    assert verdict(GOOD, states=States(None, "n2 does not answer")).verdict == "unknown"
    assert verdict(GOOD, Writes(acknowledged=2, unread=1)).verdict == "unknown"
    assert verdict([], Writes(refused=1)).sentence.startswith("UNKNOWN: no write was acknowledged")


def coverage(*steps: str) -> Coverage:
    """Return the coverage of steps marked ``done``, ``redundant``, ``skipped``, ``unreached``."""
    outcomes, texts = (
        zip(*(step.split(" ", 1) for step in steps), strict=True) if steps else ((), ())
    )
    listed = ", ".join(f"{{at: {second}s, {text}}}" for second, text in enumerate(texts, 1))
    planned = plan(parse_scenario(f"steps: [{listed}]".encode()), 1)
    faults = [
        Fault(
            number=1, line=1, action=due.step.action, selector="", planned_ms=0, at_ms=0,
            skipped="no reason" if outcome == "skipped" else "",
            is_redundant=outcome == "redundant",
        )
        for due, outcome in zip(planned, outcomes, strict=True)
        if outcome != "unreached"
    ]  # fmt: skip
    return coverage_of(planned, faults, "the run")


@pytest.mark.parametrize(
    ("steps", "why"),
    [
        (["skipped kill: n1"], "all were skipped"),
        (["skipped isolate: n1", "done heal: all", "done transfer: n1"], "all were skipped"),
        (["skipped add: 1", "done run: x"], "all were skipped"),
        (["skipped start: n1"], "all were skipped"),
        (["skipped start: n1", "done heal: all"], "all were skipped"),
        (["redundant transfer: n1", "skipped add: 1"], "all were skipped or changed nothing"),
        (["unreached kill: n1"], "the run ended before the first step, at 1 s"),
        (["done run: x", "unreached kill: n1"], "the run ended before the first fault, at 2 s"),
    ],
)
def test_run_without_any_of_its_faults_is_undecided(steps, why) -> None:
    found = verdict(GOOD, coverage=coverage(*steps))

    assert found.verdict == "unknown"
    assert found.sentence.startswith(f"UNKNOWN: no fault was injected: {why}. ")


@pytest.mark.parametrize("steps", [[], ["done transfer: n1"], ["done run: x"]])
def test_scenario_that_plans_no_fault_needs_none(steps) -> None:
    assert verdict(GOOD, coverage=coverage(*steps)).verdict == "ok"


@pytest.mark.parametrize(("step", "has_recovered"), [("kill: n1", True), ("say: Look", False)])
def test_a_cluster_recovers_only_from_a_fault(step, has_recovered) -> None:
    found = msgspec.structs.replace(verdict(GOOD, coverage=coverage(f"done {step}")), operations=0)

    assert ("has recovered" in found.sentence) == has_recovered


def test_verdict_counts_the_skipped_steps() -> None:
    found = verdict(
        GOOD, coverage=coverage("done kill: n1", "skipped kill: n2", "skipped stop: n3")
    )

    assert found.verdict == "ok"
    assert found.sentence.endswith(" are linearizable. 2 of 3 steps were skipped.")
