"""Fixtures for runs on real clusters."""

import pytest

from orchestrator.hosting import selection
from orchestrator.verification.chaos import runner
from orchestrator.verification.chaos.injection import agenda, faults, schedule, step_commands
from orchestrator.verification.chaos.reporting import analysis
from orchestrator.verification.chaos.reporting.printer import Printer
from tests.support.waiting import BOUND_S


@pytest.fixture
def run(tmp_path, monkeypatch):
    """A function that runs a scenario until a condition holds for its `Progress`."""
    monkeypatch.setattr(selection, "LEADER_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(faults, "ADD_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(schedule, "WAIT_MS_MAX", BOUND_S * 1_000)
    monkeypatch.setattr(agenda, "WAIT_MS_MAX", BOUND_S * 1_000)
    monkeypatch.setattr(analysis, "STATES_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(step_commands, "END_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(runner, "AFTER_HEAL_SECONDS", 0)
    go_on = runner._Run._go_on

    def run(scenario, until):
        monkeypatch.setattr(
            runner._Run, "_go_on", lambda self, *rest: go_on(self, *rest) and not until(progress)
        )
        return runner.run_scenario(scenario, seed=1, runs=tmp_path / "runs", observer=progress)

    run.progress = progress = Progress()
    return run


class Progress(Printer):
    """The faults of a run so far, by number, and the recorder of its operations."""

    def __init__(self):
        super().__init__(lambda text, _colour: text, lines=False)
        self.faults, self.recorder = {}, None

    def fault(self, fault):
        self.faults[fault.number] = fault

    def progress(self, recorder, _seconds, _total_seconds):
        self.recorder = recorder

    def has_ended(self, number):
        fault = self.faults.get(number)
        return fault is not None and bool(fault.undone_ms or fault.skipped)
