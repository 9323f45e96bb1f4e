"""All views of a run tell the repair of a log in the same sentence."""

import pytest

from orchestrator.verification.chaos.reporting.printer import Printer
from orchestrator.verification.report.report import page_data
from raftcache.gateway.live.recordings import judge
from tests.support.reports import run

REPAIR = {"t_ms": 1_500, "node": "n2", "term": 3, "kind": "truncated", "first": 7, "count": 2}
EVENTS = [{**REPAIR, "t_ms": 900}, {**REPAIR, "kind": "ready"}, REPAIR]
"""The first repair is before the load."""
SENTENCE = "n2 repairs its log: the leader of term 3 overwrites its 2 uncommitted entries, 7 to 8"


def test_the_terminal_tells_a_repair(capsys: pytest.CaptureFixture[str]) -> None:
    printer = Printer(lambda text, _colour: text)
    printer.load_started(1_000)
    capsys.readouterr()

    for event in EVENTS:
        printer.event(event)

    assert " ".join(capsys.readouterr().out.split()) == f"0.500 s {SENTENCE}"


def test_the_report_tells_a_repair() -> None:
    assert page_data(run([], events=EVENTS))["repairs"] == [{"at": 500, "text": SENTENCE}]


def test_the_live_page_tells_a_repair_in_the_events_of_a_run() -> None:
    assert [line["text"] for line in judge([REPAIR]) if line["kind"] == "history"] == [SENTENCE]
