"""The counts of lost and repeated writes."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestrator.verification.checker.check import judge
from orchestrator.verification.checker.history import Header, History, Operation, Result
from orchestrator.verification.checker.linearizability import Verdict
from orchestrator.verification.checker.summary import Summary, Writes, summarize

from .builders import op
from .simulated import Load, record


def history(*operations: Operation) -> History:
    return History(Header(), operations)


def test_writes_are_counted_by_their_outcome() -> None:
    counted = summarize(
        history(
            op("a", "set v", 0, 1),
            op("b", "get v", 2, 3),
            op("b", "set w", 4, 5, error="no_leader"),
            op("d", "set w", 4, 5, error="conflict"),
            op("e", "set w", 4, 5, error="fenced"),
            op("b", "set w", 6, 7, unknown=True, error="timeout"),
            op("c", "get v", 6, 9, key="other", unknown=True, error="timeout"),
        )
    )

    assert counted == Summary(Writes(acknowledged=1, unknown=1, refused=1), ())


def final_read(mod_rev: int, changes: int) -> Operation:
    result = Result(found=True, value="v", mod_rev=mod_rev, key_version=changes)
    return msgspec.structs.replace(op("b", "get v", 90, 91), result=result)


def test_a_change_too_few_is_a_lost_write() -> None:
    """The last value is there, but not all changes before it."""
    writes = [op("a", f"set v{rev}", rev, rev, rev=rev) for rev in (1, 2, 3)]

    counted = summarize(history(*writes, final_read(3, 2)))

    assert counted == Summary(Writes(acknowledged=3, lost=1), ("k",))


def test_a_later_revision_than_that_of_the_key_is_a_lost_write() -> None:
    """The unknown write makes up for the number of changes."""
    writes = [op("a", "set v", 1, 2, rev=1), op("a", "set w", 3, 4, rev=9)]
    unknown = op("c", "set x", 1, 5, unknown=True)

    assert summarize(history(*writes, unknown, final_read(2, 2))).writes.lost == 1


def test_unknown_write_may_or_may_not_be_applied() -> None:
    writes = [op("a", "set v", 1, 2, rev=1), op("a", "set w", 3, 4, unknown=True)]

    for changes in (1, 2):
        expected = Writes(acknowledged=1, unknown=1, unknown_applied=changes - 1)
        assert summarize(history(*writes, final_read(changes, changes))).writes == expected


def test_more_changes_than_writes_were_applied_twice() -> None:
    writes = [op("a", "set v", 1, 2, rev=1), op("a", "set w", 3, 4, unknown=True)]

    assert summarize(history(*writes, final_read(3, 3))).writes.twice == 1


def test_a_deletion_restarts_the_number_of_changes() -> None:
    writes = [op("a", "set v", 1, 2, rev=1), op("a", "delete", 3, 4), op("a", "set w", 5, 6, rev=3)]

    assert summarize(history(*writes, final_read(3, 1))).writes == Writes(acknowledged=3)


def test_a_key_that_was_not_read_after_its_last_write_is_counted_apart() -> None:
    assert summarize(history(op("a", "set v", 1, 2))).writes == Writes(acknowledged=1, unread=1)


LOST = {
    "an empty history": (0, []),
    "an append is gone": (1, [op("a", "append v", 0, 1, size=1), op("b", "get -", 2, 3)]),
    "the last read is older": (
        2,
        [
            op("a", "set v", 0, 1, rev=1),
            op("a", "set w", 2, 3, rev=2),
            op("a", "set x", 4, 5, rev=3),
            op("b", "get v", 6, 7, rev=1),
        ],
    ),
    "the key is gone": (1, [op("a", "set v", 0, 1, rev=1), op("b", "get -", 2, 3)]),
    "the key may have been deleted": (
        0,
        [
            op("a", "set v", 0, 1, rev=1),
            op("c", "delete", 0, 1, unknown=True),
            op("b", "get -", 2, 3),
        ],
    ),
    "increments are missing": (
        2,
        [*(op("a", f"incr {i}", i, i) for i in range(1, 6)), op("b", "get 3", 8, 9)],
    ),
    "increments share a change": (
        0,
        [
            *(op("a", f"incr {i}", i, i) for i in range(1, 4)),
            op("b", "get 3", 8, 9, key_version=2),
        ],
    ),
    "an old read proves nothing": (
        0,
        [op("b", "get -", 0, 9), op("a", "set v", 0, 1, rev=1)],
    ),
}


@pytest.mark.parametrize(("lost", "operations"), LOST.values(), ids=LOST)
def test_acknowledged_writes_that_are_gone_are_counted(
    lost: int, operations: list[Operation]
) -> None:
    assert summarize(history(*operations)).writes.lost == lost


@given(seed=st.integers(0, 2**32), kind=st.sampled_from(["set", "incr"]))
@settings(deadline=None)
def test_correct_store_has_no_lost_or_duplicate_writes(seed: int, kind: str) -> None:
    mix = (("get", 3.0), (kind, 3.0), ("delete", 0.5 if kind == "set" else 0.0))

    counted = summarize(history(*record(Load(mix=mix, unknown=0.2), seed)))

    assert (counted.writes.lost, counted.writes.twice) == (0, 0)


def test_a_judgement_has_the_verdict_the_reasons_and_the_counts() -> None:
    good = [op("a", f"set v{i}", i, i, key=f"k{i}") for i in range(20)]
    bad = [op("b", "get -", 30, 31, key=f"k{i}") for i in range(8)]

    judged = judge(history(*good, *bad))

    assert judged.verdict is Verdict.INVALID
    assert len(judged.check.faults) == 8
    assert [violation.key for violation in judged.violations] == [f"k{i}" for i in range(5)]
    assert judged.violations[3].sentence == (
        "get k3 by b at 0.030 s returned nothing, although set v3 by a had been acknowledged at "
        "0.003 s"
    )
    assert judged.summary.writes.lost == 8
    assert judge(history(*good)).verdict is Verdict.VALID
