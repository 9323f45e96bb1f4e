"""Runs every shipped scenario, shortened: each step once, briefly, and after the one before it."""

import math

import pytest
from msgspec.structs import replace

from orchestrator.verification.chaos.injection import faults, targets
from orchestrator.verification.chaos.jobs.consumer_group import ADDED_AT_ONCE
from orchestrator.verification.chaos.parser import read_scenario
from orchestrator.verification.chaos.scenario import EDITS, REVERSIBLE_FAULTS, SHIPPED, shipped
from orchestrator.verification.checker.history import ON_COLLECTIONS
from tests.support.lua import require_lua
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

FAULT_MS = 400
"""Longer than the election timeout."""
NAMED_AS_IN_THE_MIX = {"get", "set", "incr", "delete", "expire", "delete_range", "txn", *EDITS}


def shortened(scenario):
    steps = [
        replace(step, at_ms=0, every_ms=None, for_ms=step.for_ms and min(step.for_ms, FAULT_MS))
        for step in sorted(scenario.steps, key=lambda step: step.first_ms)
    ]
    load = replace(scenario.load, rate=min(scenario.load.rate or math.inf, 240))
    if load.repeats_writes:
        load = replace(load, timeout_ms=int(BOUND_S * 1_000))
    return replace(scenario, steps=tuple(steps), load=load, duration_ms=200_000)


@pytest.fixture(autouse=True)
def _steps_wait_for_the_cluster(monkeypatch, run):
    """A step is skipped if its nodes are not there, which on a busy host could be any step."""
    fire = faults.FaultInjector.fire

    def fire_when_ready(self, planned, *_):
        wait_until(lambda: not self.overdue(replace(planned, at_ms=FAULT_MS)))
        wait_until(lambda: not self.repair_damage(), "damaged nodes are repaired")
        before = run.progress.recorder.acknowledged
        if planned.step.action not in {"start", "heal"}:  # They may end an outage.
            wait_until(lambda: run.progress.recorder.acknowledged > before + 5, "writes succeed")
        if all(one.undone_ms for one in self.faults if one.action in REVERSIBLE_FAULTS):
            self._cluster.wait("ready", seconds=BOUND_S)
        return fire(self, planned)

    monkeypatch.setattr(faults.FaultInjector, "fire", fire_when_ready)
    monkeypatch.setattr(targets, "_LOOK_SECONDS", 5)


def case_of(name):
    if name.startswith("leader-killed"):
        return pytest.param(name, marks=pytest.mark.feature("chaos"))
    return name


@pytest.mark.parametrize("name", [case_of(name) for name in shipped()])
def test_scenario_injects_its_faults_and_passes(run, name):
    scenario = shortened(read_scenario(SHIPPED / f"{name}.yaml"))
    if scenario.load.redis_jobs_bytes:
        require_lua()
    timed = [number for number, step in enumerate(scenario.steps, 1) if step.for_ms]
    wanted = {kind for kind in NAMED_AS_IN_THE_MIX if scenario.load.mix.get(kind)}
    wanted |= {"fence"} if scenario.load.mix.get("fence") else set()
    wanted |= ON_COLLECTIONS if scenario.load.mix.get("list") else set()

    def missing(progress):
        done = [one for one in list(progress.recorder.operations) if one.outcome == "ok"]
        return wanted - {"fence" if one.args.fence else one.op for one in done}

    def is_complete(progress):
        all_fired = len(progress.faults) == len(scenario.steps)
        return all_fired and all(map(progress.has_ended, timed)) and not missing(progress)

    results = run(scenario, is_complete)

    assert results.exit_code == 0, (results.judgement.sentence, results.expectations)
    assert [(one.action, one.skipped) for one in results.faults] == [
        (step.action, "") for step in scenario.steps
    ]
    assert all(one.targets for one in results.faults)
    assert not missing(run.progress)
    assert (results.judgement.near_reads > 0) == (scenario.load.near_cache_ms is not None)
    assert (results.judgement.jobs_done > 0) == (scenario.load.work_queue_bytes is not None)
    has_redis_jobs = scenario.load.redis_jobs_bytes is not None
    assert (results.judgement.elements > 0) == (results.judgement.messages > 0) == has_redis_jobs
    assert (results.judgement.large_transactions > 1) == has_redis_jobs
    assert (results.judgement.stream_entries > ADDED_AT_ONCE) == has_redis_jobs
    if any(one.action == "kill" and one.leader in one.targets for one in results.faults):
        assert results.elections
