"""The rules of the checker for consumer groups."""

import math

import pytest

from orchestrator.verification.checker.consumer_group import (
    Acknowledgement,
    EntryDelivery,
    GroupHistory,
    check_consumer_group,
)
from orchestrator.verification.checker.redis_jobs import Sent

LOST_ENTRY = "a pending entry was lost"
LOST_ACKNOWLEDGEMENT = "an acknowledgement was lost"
NOT_RECEIVED = "an entry was pending for a consumer that had not received it"


def delivered(kind="new", consumer="ada", asked_s=1, entry_id="1-0", name="a"):
    return EntryDelivery(entry_id, name, kind, consumer, asked_s)


def violations(deliveries, acknowledgements, outcome="accepted"):
    sent = Sent(is_element=True, is_message=False, sent_s=0, outcome=outcome)
    history = GroupHistory({"a": sent}, deliveries, acknowledgements)
    return {sentence.partition(" (")[0] for sentence in check_consumer_group(history)}


@pytest.mark.parametrize(
    ("outcome", "ids", "why"),
    [
        ("accepted", ["1-0"], None),
        ("accepted", [], "an entry was never delivered"),
        ("unknown", [], None),
        ("unknown", ["1-0"], None),
        ("unknown", ["1-0", "2-0"], "an entry was added twice"),
        ("refused", [], None),
        ("refused", ["1-0"], "an entry was delivered although it was refused"),
    ],
)
def test_each_entry_is_accounted_for(outcome, ids, why):
    deliveries = [delivered(entry_id=entry_id) for entry_id in ids]
    acknowledgements = [Acknowledgement(entry_id, 2, 3, 1) for entry_id in ids]

    assert violations(deliveries, acknowledgements, outcome) == {why} - {None}


@pytest.mark.parametrize(
    ("deliveries", "why"),
    [
        ([delivered("claimed")], None),
        ([delivered(), delivered("reread"), delivered("claimed", "bob")], None),
        ([delivered(), delivered()], "a new entry was delivered twice"),
        ([delivered(), delivered(consumer="bob")], "a new entry was delivered twice"),
        ([delivered("reread")], NOT_RECEIVED),
        ([delivered(), delivered("reread", "bob")], NOT_RECEIVED),
        ([delivered(), delivered("claimed", asked_s=3)], None),
        ([delivered(), delivered("claimed", asked_s=4)], LOST_ACKNOWLEDGEMENT),
        ([delivered(), delivered("claimed", asked_s=4, name=None)], LOST_ACKNOWLEDGEMENT),
    ],
)
def test_an_entry_is_delivered_again_only_while_it_is_pending(deliveries, why):
    assert violations(deliveries, [Acknowledgement("1-0", 2, 3, 1)]) == {why} - {None}


@pytest.mark.parametrize(
    ("acknowledgements", "why"),
    [
        ([], LOST_ENTRY),
        ([(2, 3, 0)], LOST_ENTRY),
        ([(2, math.inf, None)], None),
        ([(2, math.inf, None), (4, 5, 0)], None),
        ([(2, math.inf, None), (4, 5, 1)], None),
        ([(2, math.inf, None), (4, 5, 0), (6, 7, 1)], LOST_ACKNOWLEDGEMENT),
        ([(2, 3, 0), (4, math.inf, None)], LOST_ENTRY),
        ([(2, 3, 0), (3, 4, 1)], None),
        ([(2, 3, 1), (2, 3, 1)], LOST_ACKNOWLEDGEMENT),
    ],
)
def test_exactly_one_acknowledgement_takes_effect(acknowledgements, why):
    """Each acknowledgement has the time of its request, the time of its reply, and that reply."""
    recorded = [Acknowledgement("1-0", *fields) for fields in acknowledgements]

    assert violations([delivered()], recorded) == {why} - {None}
