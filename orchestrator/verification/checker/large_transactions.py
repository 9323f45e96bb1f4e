"""Checks that large transactions through Redis gateways were applied once or not at all.

Each transaction increments a first counter, gives its own number as the score to all members of a
large sorted set, and increments a last counter. All times are seconds of one clock.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from .redis_jobs import Sent


class Observation(NamedTuple):
    """One atomic read of the keys that the transactions write."""

    asked_s: float
    received_s: float
    first_counter: int
    last_counter: int
    scores: frozenset[int]
    """The lowest and the highest score; empty before the first transaction."""


class TransactionHistory(msgspec.Struct):
    """The transactions by their numbers, and what readers have seen."""

    sent: dict[int, Sent] = {}
    observations: list[Observation] = []


def check_large_transactions(history: TransactionHistory) -> list[str]:
    """Return a sentence for each kind of violation, with the first read that shows it."""
    found: dict[str, Observation] = {}
    for what, seen in _violations(history):
        found.setdefault(what, seen)
    return [
        f"a large transaction {what} (a read found the counters {seen.first_counter} and "
        f"{seen.last_counter}, and the scores {sorted(seen.scores)})"
        for what, seen in found.items()
    ]


def _violations(history: TransactionHistory) -> Iterator[tuple[str, Observation]]:
    possible = {number: sent for number, sent in history.sent.items() if sent.outcome != "refused"}
    sent_times = sorted(sent.sent_s for sent in possible.values())
    answer_times = sorted(sent.answered_s for sent in possible.values())
    count_after: dict[frozenset[int], int] = {}
    for seen in history.observations:
        count = seen.first_counter
        if count != seen.last_counter or len(seen.scores) != min(count, 1):
            yield "was applied in part", seen
        elif not seen.scores <= possible.keys():
            yield "was applied although it was refused", seen
        elif count < bisect_left(answer_times, seen.asked_s):
            yield "was lost", seen
        elif (
            count > bisect_right(sent_times, seen.received_s)
            or count_after.setdefault(seen.scores, count) != count
        ):
            yield "was applied twice", seen
