"""The verdict names each violation; an incomplete check makes it unknown."""

import msgspec

from orchestrator.verification.chaos.reporting.analysis import Judgement, States, judge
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
) -> Judgement:
    verified = verify(History(Header(started_ns=0), tuple(operations)))
    summary = Summary(writes or Writes(acknowledged=2), ("register/1",))
    verified = msgspec.structs.replace(verified, summary=summary)
    return judge(verified, states, heal_failure=heal_failure)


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
