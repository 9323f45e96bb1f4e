"""Checks what became of the elements and messages that were sent through Redis gateways.

- An accepted element is delivered, and a refused one is not.
- An element is delivered again only if a gateway that delivered it was interrupted meanwhile.
- An element is delivered again if its gateway died while its pop had to be unacknowledged.
- A subscription gets the messages once and in one order, without a gap, for as long as it is open.

Elements and messages have unique names, and all times are seconds of one clock.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import combinations
from typing import Final, Literal

import msgspec

_SHOWN_MAX: Final = 3


class Sent(msgspec.Struct):
    """A pushed element or a published message. A script can send both under one name."""

    is_element: bool
    is_message: bool
    sent_s: float
    answered_s: float = math.inf
    """When the request was known to have taken effect."""
    outcome: Literal["accepted", "refused", "unknown"] = "unknown"


class Delivery(msgspec.Struct, frozen=True):
    """An element has left the cache."""

    name: str
    gateway: str = ""
    """The gateway whose blocking pop returned the element. Empty for any other delivery."""
    asked_s: float = 0
    received_s: float = math.inf


class Interruption(msgspec.Struct, frozen=True):
    """A time in which a gateway may have lost its session."""

    gateway: str
    begin_s: float
    end_s: float


class Subscription(msgspec.Struct):
    """The messages on one connection."""

    confirmed_s: float
    names: list[str] = []


class JobHistory(msgspec.Struct):
    """The sends, deliveries, subscriptions and gateway faults of one run.

    Recording ends when the queues are empty and each subscriber has received a final message.
    """

    sent: dict[str, Sent] = {}
    deliveries: list[Delivery] = []
    subscriptions: list[Subscription] = []
    interruptions: list[Interruption] = []
    damaged: list[str] = []
    """The names of the elements and messages that arrived corrupted."""
    abandoned: list[str] = []
    """The elements that a worker received just before its gateway died. They must be requeued, so
    these pops do not count as deliveries."""


def check_redis_jobs(history: JobHistory) -> list[str]:
    """Return a sentence for each kind of violation, with the first names that show it."""
    damaged = [("an element or a message was damaged", name) for name in history.damaged]
    violations = (*_of_elements(history), *_of_messages(history), *damaged)
    return describe_violations(violations, len(history.sent))


def describe_violations(violations: Iterable[tuple[str, str]], total: int) -> list[str]:
    """Summarize pairs of a kind of violation and a name, in one sentence for each kind."""
    found: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for what, name in violations:
        found[what][name] = None
    return [
        f"{what} ({len(names):,} of {total:,}: {', '.join(list(names)[:_SHOWN_MAX])})"
        for what, names in found.items()
    ]


def missing_elements(history: JobHistory) -> list[str]:
    """Return the elements that must still be delivered."""
    published = {name for subscription in history.subscriptions for name in subscription.names}
    delivered = {delivery.name for delivery in history.deliveries}
    return [
        name
        for name, sent in list(history.sent.items())
        if sent.is_element and name not in delivered
        if sent.outcome == "accepted" or name in published or name in history.abandoned
    ]


def _of_elements(history: JobHistory) -> Iterator[tuple[str, str]]:
    for name in missing_elements(history):
        if name in history.abandoned:
            yield "an element was not requeued although its gateway died right after the pop", name
        else:
            yield "an element was lost", name
    by_name = defaultdict(list)
    for delivery in history.deliveries:
        by_name[delivery.name].append(delivery)
    for name, deliveries in by_name.items():
        if name not in history.sent or history.sent[name].outcome == "refused":
            yield "an element was delivered although it was refused", name
        last_s = max(delivery.received_s for delivery in deliveries)
        if sum(not _is_interrupted(history, delivery, last_s) for delivery in deliveries) > 1:
            yield "an element was delivered twice although its gateway kept running", name


def _is_interrupted(history: JobHistory, delivery: Delivery, until_s: float) -> bool:
    return any(
        pause.begin_s <= until_s and delivery.asked_s <= pause.end_s
        for pause in history.interruptions
        if pause.gateway == delivery.gateway
    )


def _of_messages(history: JobHistory) -> Iterator[tuple[str, str]]:
    for subscription in history.subscriptions:
        yield from _of_subscription(history, subscription)
    for first, second in combinations(history.subscriptions, 2):
        common = set(first.names) & set(second.names)
        orders = (
            [name for name in dict.fromkeys(subscription.names) if name in common]
            for subscription in (first, second)
        )
        for name, other in zip(*orders, strict=True):
            if name != other:
                yield "subscribers got messages in different orders", name
        yield from _skipped(first, second, common)
        yield from _skipped(second, first, common)


def _skipped(
    complete: Subscription, other: Subscription, common: set[str]
) -> Iterator[tuple[str, str]]:
    """Yield the messages that ``other`` lacks between the first and the last common message."""
    positions = [position for position, name in enumerate(complete.names) if name in common]
    for name in complete.names[positions[0] : positions[-1]] if positions else ():
        if name not in other.names:
            yield "a subscriber missed a message", name


def _of_subscription(history: JobHistory, subscription: Subscription) -> Iterator[tuple[str, str]]:
    seen = set()
    newest_s = -math.inf
    for name in subscription.names:
        sent = history.sent.get(name)
        if sent is None or sent.outcome == "refused":
            yield "a message was published although it was refused", name
            continue
        if name in seen:
            yield "a subscriber got a message twice", name
        elif sent.answered_s < newest_s:
            yield "a subscriber got a message after a later one", name
        seen.add(name)
        newest_s = max(newest_s, sent.sent_s)
    for name, sent in history.sent.items():
        is_due = subscription.confirmed_s < sent.sent_s and sent.answered_s < newest_s
        if sent.is_message and is_due and name not in seen:
            yield "a subscriber missed a message", name
