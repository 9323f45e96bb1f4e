"""The checker for elements and messages: edge cases of its rules, and a run with seeded bugs."""

from collections import Counter
from pathlib import Path

import pytest

from orchestrator.verification.chaos.jobs import gateways, job_load
from orchestrator.verification.chaos.jobs.job_clients import receive, value_of
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.checker.redis_jobs import (
    Delivery,
    Interruption,
    JobHistory,
    Sent,
    Subscription,
    check_redis_jobs,
)
from tests.support.lua import needs_lua

LOST = "an element was lost"
TWICE = "an element was delivered twice although its gateway kept running"
MISSED = "a subscriber missed a message"
CALM = b"""
duration: 3m
cluster: {nodes: 1}
load: {clients: 1, rate: 20/s, timeout: 1m, redis_jobs: 4MiB}
steps: []
"""


def kinds_in(history):
    return {sentence.partition(" (")[0] for sentence in check_redis_jobs(history)}


@pytest.mark.parametrize(
    ("outcome", "deliveries", "interruption", "why"),
    [
        ("accepted", 1, None, None),
        ("accepted", 0, None, LOST),
        ("accepted", 0, ("g0", 0, 99), LOST),
        ("unknown", 0, None, None),
        ("unknown", 1, None, None),
        ("refused", 0, None, None),
        ("refused", 1, None, "an element was delivered although it was refused"),
        ("accepted", 2, None, TWICE),
        ("accepted", 2, ("g0", 9, 10), None),
        ("accepted", 2, ("g0", 8, 9), TWICE),
        ("accepted", 2, ("g0", 21, 22), None),
        ("accepted", 2, ("g0", 22, 23), TWICE),
        ("accepted", 2, ("other", 0, 99), TWICE),
        ("accepted", 3, ("g0", 0, 99), TWICE),
    ],
)
def test_each_element_is_accounted_for(outcome, deliveries, interruption, why):
    history = JobHistory(
        {"a": Sent(is_element=True, is_message=False, sent_s=0, outcome=outcome)},
        [Delivery("a", f"g{turn}", 10 * turn + 10, 10 * turn + 11) for turn in range(deliveries)],
        interruptions=[Interruption(*interruption)] if interruption else [],
    )

    assert kinds_in(history) == {why} - {None}


@pytest.mark.parametrize("outcome", ["accepted", "unknown"])
def test_an_abandoned_element_must_be_delivered_again(outcome):
    history = JobHistory({"a": Sent(True, False, 0, outcome=outcome)}, abandoned=["a"])
    assert kinds_in(history) == {
        "an element was not requeued although its gateway died right after the pop"
    }

    history.deliveries.append(Delivery("a"))

    assert kinds_in(history) == set()


@pytest.mark.parametrize(
    ("confirmed_s", "received", "why"),
    [
        (0, ["abc"], None),
        (0, ["ab", "a", ""], None),
        (0, ["bac"], "a subscriber got a message after a later one"),
        (0, ["ac"], MISSED),
        (0, ["bc"], MISSED),
        (1, ["bc"], None),
        (0, ["abbc"], "a subscriber got a message twice"),
        (0, ["abr"], "a message was published although it was refused"),
        (0, ["aubc", "abc"], MISSED),
        (0, ["aubc", "abuc"], "subscribers got messages in different orders"),
        (0, ["abs"], LOST),
    ],
)
def test_each_message_is_accounted_for(confirmed_s, received, why):
    """Each letter is a message, and each string in ``received`` belongs to one subscriber.

    ``a``, ``b`` and ``c`` were accepted, and ``r`` was refused. The outcomes of ``u`` and ``s`` are
    unknown. A script sent ``s`` both as a message and as an element.
    """
    sent = {
        name: Sent(False, True, 2 * turn + 1, 2 * turn + 2, "accepted")
        for turn, name in enumerate("abc")
    }
    sent |= {"u": Sent(False, True, 0), "s": Sent(True, True, 0)}
    sent["r"] = Sent(False, True, 0, outcome="refused")
    subscriptions = [Subscription(confirmed_s, list(names)) for names in received]

    assert kinds_in(JobHistory(sent, subscriptions=subscriptions)) == {why} - {None}


@pytest.mark.parametrize("damage", [lambda value: value[:-1], lambda value: value[:-1] + b"?"])
def test_other_contents_are_noticed(damage):
    history = JobHistory()
    assert receive(history, value_of("a", 100)) == "a"
    assert kinds_in(history) == set()

    receive(history, damage(value_of("a", 100)))

    assert kinds_in(history) == {"an element or a message was damaged"}


@pytest.mark.processes
@needs_lua
def test_run_finds_lost_elements_repeated_elements_and_missed_messages(run, monkeypatch, tmp_path):
    monkeypatch.setattr(gateways, "PROGRAM", [Path(__file__).with_name("planted_gateway.py")])
    # No gateway is killed, so there is no need to wait long for requeued elements.
    monkeypatch.setattr(job_load, "LOST_S", 1)

    def has_seen_all_bugs(_progress):
        [printed] = tmp_path.glob("runs/*/logs/gateways.log")
        effects = Counter(printed.read_text().split())
        return min(effects[bug] for bug in ("lost", "repeated", "skipped")) >= 6

    results = run(parse_scenario(CALM), has_seen_all_bugs)

    assert results.exit_code == 1
    found = [sentence.removeprefix("Redis jobs: ") for sentence in results.judgement.violations]
    assert {sentence.partition(" (")[0] for sentence in found} == {LOST, TWICE, MISSED}
