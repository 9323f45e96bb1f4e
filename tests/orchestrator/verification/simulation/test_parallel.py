"""Seeds in worker processes: each is reported once, even if its worker dies or hangs."""

import multiprocessing
import os
import time

import pytest

from orchestrator.verification.simulation import parallel
from orchestrator.verification.simulation.parallel import Lost, Tally, run_seeds
from orchestrator.verification.simulation.run import Outcome, RunOptions, run_seed

pytestmark = pytest.mark.processes

SHORT = RunOptions(profile="no_faults", changes={"events": 50})


def reports(first: int, end: int) -> list[Outcome | Lost]:
    return [one for one in run_seeds(first, end, SHORT, workers=2) if one is not None]


def test_parallel_seeds_run_once_and_match_a_single_run() -> None:
    found = reports(3, 12)

    assert sorted(one.seed for one in found) == list(range(3, 12))
    assert {one.seed: one for one in found}[5] == run_seed(5, SHORT)


def test_dead_worker_is_reported_and_other_seeds_continue(monkeypatch: pytest.MonkeyPatch) -> None:
    def exit_at_seed_4(seed: int, options: RunOptions) -> Outcome:
        if seed == 4:
            os._exit(9)
        return run_seed(seed, options)

    monkeypatch.setattr(parallel, "run_seed", exit_at_seed_4)

    found = reports(1, 9)

    assert [one for one in found if isinstance(one, Lost)] == [
        Lost(4, "its worker process died: exit code 9")
    ]
    assert sorted(one.seed for one in found) == list(range(1, 9))


def test_hanging_run_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def endless(seed: int, options: RunOptions) -> Outcome:
        while seed == 2:
            time.sleep(60)
        return run_seed(seed, options)

    monkeypatch.setattr(parallel, "run_seed", endless)
    monkeypatch.setattr(parallel, "HANG_SECONDS", 1.0)
    monkeypatch.setattr(parallel, "BEAT_SECONDS", 0.1)

    lost = [one for one in reports(1, 4) if isinstance(one, Lost)]

    assert Lost(2, "the run did not end within 1 s") in lost


def test_closing_the_run_early_leaves_no_worker_process() -> None:
    running = run_seeds(1, 1_000_000, SHORT, workers=2)
    tally = Tally()
    for report in running:
        if report is not None:
            tally.add(report)
        if tally.seeds >= 5:
            break

    running.close()

    assert multiprocessing.active_children() == []
    assert tally.ok
    assert tally.events >= 5 * 50


def test_outcomes_are_not_pickled(monkeypatch: pytest.MonkeyPatch) -> None:
    for with_pickle in ("send", "recv"):
        monkeypatch.setattr(parallel.Connection, with_pickle, None)

    assert reports(5, 6) == [run_seed(5, SHORT)]
