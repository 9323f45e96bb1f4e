"""The check of work queues: its rules at their limits, and runs with bugs."""

from pathlib import Path

import pytest

from orchestrator.verification.chaos.jobs import queue_load
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.checker.work_queue import (
    Attempt,
    Put,
    QueueHistory,
    check_work_queue,
)

GONE = "a job is gone without its result"
TWICE = "a result was written more than once"
UNSEEN = "an attempt was counted although no worker got the job or died with it"
TOO_OFTEN = "a job reached more workers than its attempts allow"
DONE, SET_ASIDE = {"results": {"a": 1}}, {"set_aside": {"a": 7}}
CALM = b"""
duration: 3m
cluster: {nodes: 1}
load: {clients: 1, rate: 50/s, timeout: 1m, work_queue: 4MiB}
steps: []
"""


@pytest.mark.parametrize(
    ("outcome", "numbers", "rest", "why"),
    [
        ("accepted", [1], DONE, None),
        ("accepted", [1, 2], SET_ASIDE, None),
        ("accepted", [], {}, GONE),
        ("unknown", [], {}, None),
        ("unknown", [1], {}, GONE),
        ("refused", [], {}, None),
        ("refused", [1], DONE, "a job was added although it was refused"),
        ("accepted", [1, 2], {"results": {"a": 2}}, TWICE),
        (
            "accepted",
            [1, 2],
            DONE | SET_ASIDE,
            "a job was marked as failed although its result was",
        ),
        ("accepted", [1, 1], DONE, TOO_OFTEN),
        ("accepted", [1, 2, 3], DONE, TOO_OFTEN),
        ("accepted", [2], DONE, UNSEEN),
        ("accepted", [2], DONE | {"expired": {7: {15}}}, None),
        ("accepted", [2], DONE | {"expired": {8: {15}}}, UNSEEN),
        ("accepted", [1], SET_ASIDE, UNSEEN),
        ("accepted", [1], SET_ASIDE | {"expired": {7: {20}}}, UNSEEN),
        ("accepted", [], SET_ASIDE | {"expired": {7: {15, 25}}}, None),
        ("accepted", [2], DONE | {"gaps": [(1, 10), (21, 30)]}, UNSEEN),
        ("accepted", [2], DONE | {"gaps": [(1, 11)]}, None),
        ("accepted", [2], DONE | {"gaps": [(20, 30)]}, None),
        ("accepted", [1], SET_ASIDE | {"gaps": [(21, 30)]}, None),
    ],
)
def test_checker_finds_each_broken_promise(outcome, numbers, rest, why):
    attempts = [Attempt("a", 7, number, rev) for rev, number in enumerate(numbers, 20)]

    found = check_work_queue(QueueHistory(2, {"a": Put(10, outcome)}, attempts, **rest))

    assert [one.startswith(why) for one in found] == ([] if why is None else [True])


def violations_with(program, run, monkeypatch):
    """Fill the cache, and let workers that run this program drain it."""
    monkeypatch.setattr(queue_load, "PROGRAM", program)
    results = run(parse_scenario(CALM), lambda _: True)
    assert results.exit_code == 1
    return [one.removeprefix("work queue: ") for one in results.judgement.violations]


@pytest.mark.processes
def test_run_finds_lost_results_repeated_results_and_attempts_without_a_worker(run, monkeypatch):
    found = violations_with([Path(__file__).with_name("planted_worker.py")], run, monkeypatch)

    assert {one.partition(" (")[0] for one in found} == {GONE, TWICE, UNSEEN}


@pytest.mark.processes
def test_run_finds_a_worker_that_ends(run, monkeypatch):
    found = violations_with(["-c", "raise KeyError(1)"], run, monkeypatch)

    assert {one.partition("-worker ")[2] for one in found} == {"has ended: KeyError: 1"}
