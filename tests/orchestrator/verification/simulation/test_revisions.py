"""Errors in a history are found by its revisions, or by the linearizability checker."""

from typing import Any

import pytest

from orchestrator.verification.simulation.profile import CALM, Profile
from orchestrator.verification.simulation.workload.history import OpenRequest, RunHistory

Exchange = tuple[OpenRequest, dict[str, Any] | None, int]
"""A request, its reply if there was one, and the time of that."""
FAILED = {"ok": False, "error": "no_leader", "applied": "no"}
UNKNOWN = {"ok": False, "error": "timeout", "applied": "unknown"}


def history_errors(exchanges: list[Exchange], profile: Profile = CALM) -> list[str]:
    history = RunHistory(profile)
    for request, reply, returned_us in exchanges:
        history.begin(request)
        if reply is not None:
            history.end(request, reply, returned_us)
    return history.errors()


def operation(op: str, at: tuple[int, int], fields: dict[str, Any], asked: Any) -> Exchange:
    """Return an operation between two times, in milliseconds; on a register by default."""
    request = OpenRequest(at[0], "n1", op, {"key": "register-0", **asked}, at[0] * 1_000)
    return request, {"ok": True, **fields}, at[1] * 1_000


def wrote(value: str, at: tuple[int, int], mod_rev: int, **asked: Any) -> Exchange:
    fields = {"mod_rev": mod_rev, "created": mod_rev == 1}
    return operation("set", at, fields, asked={"value": value, **asked})


def read(value: str | None, at: tuple[int, int], mod_rev: int, **asked: Any) -> Exchange:
    found = value is not None
    fields = {"found": found, "value": value, "mod_rev": mod_rev, "create_rev": min(1, mod_rev)}
    return operation("get", at, fields, asked=asked)


def counted(value: int, at: tuple[int, int]) -> Exchange:
    return operation("incr", at, {"value": value, "mod_rev": value}, asked={"key": "counter-0"})


def unsettled(op: str, reply: dict[str, Any] | None, **asked: Any) -> Exchange:
    request, _, returned_us = operation(op, (0, 10), {}, asked=asked)
    return request, reply, returned_us


@pytest.mark.parametrize(
    "history",
    [
        pytest.param([wrote("a", (0, 10), 1), read(None, (20, 30), 0)], id="lost write"),
        pytest.param(
            [wrote("a", (0, 10), 1), wrote("b", (20, 30), 2), read("a", (40, 50), 1)],
            id="stale read",
        ),
        pytest.param(
            [wrote("a", (0, 90), 1), read("a", (10, 20), 1), read(None, (30, 40), 0)],
            id="read that goes back",
        ),
        pytest.param([read("a", (0, 10), 1)], id="value that was never written"),
        pytest.param(
            [unsettled("set", FAILED, value="a"), read("a", (20, 30), 1)],
            id="refused write that took effect",
        ),
        pytest.param(
            [wrote("a", (0, 10), 1), read("a", (20, 30), 4)], id="write that took effect twice"
        ),
        pytest.param(
            [wrote("a", (0, 10), 1), wrote("b", (0, 10), 1)], id="two writes with one revision"
        ),
        pytest.param(
            [wrote("a", (0, 10), 2), wrote("b", (20, 30), 1)], id="revisions out of order"
        ),
        pytest.param([counted(1, (0, 10)), counted(1, (20, 30))], id="lost increment"),
        pytest.param([counted(2, (0, 10))], id="increment that counted twice"),
        pytest.param(
            [unsettled("incr", FAILED, key="counter-0"), counted(2, (20, 30))],
            id="refused increment that counted",
        ),
        pytest.param(
            [unsettled("incr", UNKNOWN, key="counter-0"), counted(3, (20, 30))],
            id="unknown increment that counted twice",
        ),
        pytest.param(
            [wrote("a", (0, 10), 1), read("b", (20, 30), 1, read="local")],
            id="local read of another value",
        ),
        pytest.param(
            [read("a", (0, 10), 1, read="local"), wrote("a", (20, 30), 1)],
            id="local read of a future value",
        ),
        pytest.param(
            [wrote("a", (0, 10), 1, ttl_ms=100), read(None, (60, 70), 0)], id="early expiry"
        ),
        pytest.param(
            [
                wrote("a", (0, 10), 1, ttl_ms=20),
                read(None, (60, 70), 0),
                read("a", (80, 90), 1),
            ],
            id="expired key that is back",
        ),
    ],
)
def test_invalid_history_is_detected(history: list[Exchange]) -> None:
    assert history_errors(history)


@pytest.mark.parametrize(
    "history",
    [
        [wrote("a", (0, 10), 1), read("a", (20, 30), 1)],
        [wrote("a", (0, 90), 1), read(None, (10, 20), 0), read("a", (30, 40), 1)],
        [unsettled("set", UNKNOWN, value="a"), read("a", (20, 30), 1)],
        [unsettled("set", None, value="a"), read("a", (20, 30), 1)],
        [unsettled("set", UNKNOWN, value="a"), read(None, (20, 30), 0)],
        [unsettled("incr", UNKNOWN, key="counter-0"), counted(2, (20, 30))],
        [unsettled("incr", UNKNOWN, key="counter-0"), counted(1, (20, 30))],
        [wrote("a", (0, 10), 1), wrote("b", (20, 30), 2), read("a", (40, 50), 1, read="local")],
        [wrote("a", (0, 10), 1, ttl_ms=100), read(None, (90, 101), 0)],
    ],
)
def test_a_correct_history_is_accepted(history: list[Exchange]) -> None:
    """An unknown write may take effect or not; a local read may be stale."""
    assert history_errors(history) == []


def test_keys_may_expire_by_the_fastest_clock() -> None:
    history = [wrote("a", (0, 10), 1, ttl_ms=100), read(None, (60, 70), 0)]

    assert history_errors(history, Profile(clock_rates=(1_000, 1_900))) == []
    assert history_errors(history, Profile(faults=("clock_jump",))) == []


def batch(*results: tuple[str, int]) -> Exchange:
    """Return a batch on one key: each operation and the revision in its result."""
    same = {"ok": True, "found": True, "deleted": True, "created": False, "create_rev": 1}
    replies = [{**same, "value": "1", "mod_rev": rev} for _, rev in results]
    asked = {"ops": [{"op": op, "key": "mixed-0", "value": "1"} for op, _ in results]}
    return operation("batch", (0, 10), {"results": replies}, asked=asked)


@pytest.mark.parametrize(
    ("results", "is_wrong"),
    [
        ([("get", 3), ("set", 7), ("get", 7)], False),
        ([("set", 7), ("get", 9)], False),
        ([("set", 7), ("delete", 0), ("get", 3)], False),
        ([("set", 7), ("get", 3)], True),
        ([("incr", 7), ("set", 8), ("get", 7)], True),
    ],
)
def test_a_batch_reads_its_own_writes(results: list[tuple[str, int]], *, is_wrong: bool) -> None:
    """It may also read a later write of another client."""
    assert any("a batch reads" in one for one in history_errors([batch(*results)])) is is_wrong


def page(at_rev: int, **shown: int) -> Exchange:
    """Return a page of an earlier revision."""
    items = [{"key": f"register-{key}", "mod_rev": rev, "value": "a"} for key, rev in shown.items()]
    asked = {"prefix": "register-", "at_rev": at_rev}
    return operation("range", (20, 30), {"at_rev": at_rev, "items": items}, asked=asked)


def test_a_page_shows_one_revision_and_always_the_same() -> None:
    assert history_errors([page(5, a=3, b=5), page(5, a=3, b=5), page(4, a=3)]) == []
    assert "shows later ones" in history_errors([page(5, a=6)])[0]
    assert "has changed" in history_errors([page(5, a=3, b=5), page(5, b=5)])[0]
    assert "is missing" in history_errors([wrote("a", (0, 10), 2), page(2)])[0]
