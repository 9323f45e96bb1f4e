"""The event log of a run: every event once, in the order of time."""

import time

import pytest

from orchestrator.verification.chaos.reporting import event_log
from orchestrator.verification.chaos.reporting.event_log import EventLog
from tests.support.waiting import wait_until


def test_late_events_are_sorted_into_place_on_stop() -> None:
    """A busy host delivers a node's events when those of others are written already."""
    log = EventLog()
    log.add(5, "fault")
    log.stop()

    log.add(3, "role")
    log.add(4, "role")
    log.stop()

    assert [(line["t_ms"], line["kind"]) for line in log.events] == [
        (3, "role"),
        (4, "role"),
        (5, "fault"),
    ]


def test_events_wait_for_a_fault_that_is_being_injected(monkeypatch: pytest.MonkeyPatch) -> None:
    complete_ms: list[float] = []
    kinds: list[str] = []
    log = EventLog(lambda event: kinds.append(event["kind"]), on_complete=complete_ms.append)
    monkeypatch.setattr(event_log, "_HOLD_MS", 1.0)
    log.start([])
    try:
        with log.hold():
            began_ms = time.monotonic() * 1_000
            log.add(began_ms + 1, "role")
            rounds = len(complete_ms)
            wait_until(lambda: len(complete_ms) > rounds + 3)
            log.add(began_ms, "fault")
        wait_until(lambda: len(kinds) == 2)
    finally:
        log.stop()

    assert kinds == ["fault", "role"]


def test_a_second_start_forgets_the_events_of_the_first_cluster() -> None:
    log = EventLog()
    log.start([])
    log.add(1, "first")
    wait_until(lambda: log.events)
    log.add(time.monotonic() * 1_000, "first")

    log.start([])
    log.add(2, "second")
    log.stop()

    assert [event["kind"] for event in log.events] == ["second"]
