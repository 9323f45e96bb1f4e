"""Checks what became of the entries of a stream that a consumer group has read.

- An accepted entry is added once and delivered, and a refused entry is not.
- No entry is delivered as a new entry twice, whatever happens to nodes and gateways.
- A delivered entry is pending until it is acknowledged, and never afterwards.
- A consumer that got a reply to each read has received all its pending entries.

Entries have unique names, and all times are seconds of one clock.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple, TypeAlias

import msgspec

from .redis_jobs import Sent, describe_violations

DeliveryKind: TypeAlias = Literal["new", "reread", "claimed"]


class EntryDelivery(NamedTuple):
    """An entry in a reply to ``XREADGROUP`` or ``XAUTOCLAIM``."""

    entry_id: str
    name: str | None
    """None if the entry is pending, but no longer in the stream."""
    kind: DeliveryKind
    consumer: str
    asked_s: float


class Acknowledgement(NamedTuple):
    """An ``XACK`` of one delivered entry."""

    entry_id: str
    asked_s: float
    answered_s: float = math.inf
    removed: int | None = None
    """The reply, or None if the outcome is unknown."""


class GroupHistory(msgspec.Struct):
    """The commands of one run. At its end, all pending entries were claimed and acknowledged.

    A consumer rereads its pending entries only if it got all its replies, and has claimed nothing.
    """

    sent: dict[str, Sent] = {}
    deliveries: list[EntryDelivery] = []
    acknowledgements: list[Acknowledgement] = []

    def count_delivered(self) -> int:
        """Return the number of distinct entries that were delivered."""
        return len({delivery.entry_id for delivery in self.deliveries})


def check_consumer_group(history: GroupHistory) -> list[str]:
    """Return a sentence for each kind of violation, with the first entries that show it."""
    deliveries = defaultdict(list)
    for delivery in history.deliveries:
        deliveries[delivery.entry_id].append(delivery)
    acknowledgements = defaultdict(list)
    for acknowledgement in history.acknowledgements:
        acknowledgements[acknowledgement.entry_id].append(acknowledgement)
    violations = list(_of_additions(history))
    for entry_id, of_entry in deliveries.items():
        found = (
            *_of_deliveries(of_entry),
            *_of_acknowledgements(of_entry, acknowledgements[entry_id]),
        )
        violations += [(what, entry_id) for what in found]
    return describe_violations(violations, len(history.sent))


def _of_additions(history: GroupHistory) -> Iterator[tuple[str, str]]:
    ids: dict[str, str] = {}
    for delivery in history.deliveries:
        if (name := delivery.name) is None:
            continue
        if name not in history.sent or history.sent[name].outcome == "refused":
            yield "an entry was delivered although it was refused", name
        if ids.setdefault(name, delivery.entry_id) != delivery.entry_id:
            yield "an entry was added twice", name
    for name, sent in history.sent.items():
        if sent.outcome == "accepted" and name not in ids:
            yield "an entry was never delivered", name


def _of_deliveries(deliveries: Sequence[EntryDelivery]) -> Iterator[str]:
    readers = [delivery.consumer for delivery in deliveries if delivery.kind == "new"]
    if len(readers) > 1:
        yield "a new entry was delivered twice"
    if any(each.kind == "reread" and each.consumer not in readers for each in deliveries):
        yield "an entry was pending for a consumer that had not received it"


def _of_acknowledgements(
    deliveries: Sequence[EntryDelivery], acknowledgements: Sequence[Acknowledgement]
) -> Iterator[str]:
    """Check that the entry stopped being pending once, and during an acknowledgement."""
    possible_s = [each.asked_s for each in acknowledgements if each.removed != 0]
    certain_s = min((each.answered_s for each in acknowledgements), default=math.inf)
    successful = [each for each in acknowledgements if each.removed]
    if not possible_s or certain_s < min(possible_s):
        yield "a pending entry was lost"
    pending_s = [each.asked_s for each in deliveries] + [each.asked_s for each in successful]
    if len(successful) > 1 or certain_s < max(pending_s):
        yield "an acknowledgement was lost"
