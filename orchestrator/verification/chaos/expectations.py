"""Compares a run with the `expect:` section of its scenario."""

from collections.abc import Iterable

from ..checker.history import Operation
from ..report.report import Expectation
from .scenario import Limits

_ANSWERS = frozenset({"conflict", "fenced", "aborted", "wrong_type"})
"""Errors that are the answer to a condition, and no failure of the request."""


def compare(
    limits: Limits,
    *,
    elections: int,
    unavailable_ms: float | None = None,
    failed_requests: int | None = None,
) -> list[Expectation]:
    """Return an expectation for each limit whose figure was measured."""
    figures = (
        ("the longest unavailability", limits.max_unavailable_ms, unavailable_ms, " ms"),
        ("the number of elections", limits.max_elections, elections, ""),
        ("the number of failed requests", limits.max_failed_requests, failed_requests, ""),
    )
    return [
        Expectation(name, f"{limit:,}{unit}", f"{round(value):,}{unit}", round(value) <= limit)
        for name, limit, value, unit in figures
        if limit is not None and value is not None
    ]


def count_failed(operations: Iterable[Operation]) -> int:
    """Count the requests that were refused or got no answer. Closing a session awaits none."""
    return sum(
        one.outcome != "ok" and one.error not in _ANSWERS and one.op != "session_close"
        for one in operations
    )


def describe_expectation(one: Expectation) -> str:
    """Return an expectation as a sentence."""
    word = "Met" if one.met else "MISSED"
    return f"{word}: {one.name} was {one.measured}, and the limit is {one.limit}."
