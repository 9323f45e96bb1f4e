"""Decisions of a play, with each durability, a learner and faults of the user."""

import os
import random
from contextlib import nullcontext

import pytest

from orchestrator.admin.cluster import KILLED, PAUSED, UP
from orchestrator.errors import UsageError
from orchestrator.hosting.cluster import Cluster
from orchestrator.verification.chaos.injection import faults, targets
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.play import cleanup
from orchestrator.verification.chaos.play.admission import admit
from orchestrator.verification.chaos.play.own_faults import OWNER, PlayInjector, PlayReadiness
from orchestrator.verification.chaos.scenario import plan
from raftcache.common.system.process_state import identify
from raftcache.monitoring.play import PlayState

pytestmark = pytest.mark.feature("plays")


def scenario_for(cluster, *steps):
    text = "steps:\n" + "".join(f"  - {{at: 0s, {step}}}\n" for step in steps)
    return parse_scenario(text.encode(), members=cluster.names)


@pytest.fixture
def injector(described, monkeypatch):
    def inject(_paths, fault):
        for name in fault.names:
            described.disturb(fault.state, name, fault.id)
        return 0

    monkeypatch.setattr(faults.process_control, "inject", inject)
    monkeypatch.setattr(targets, "accepts_fault", lambda *_: True)
    return PlayInjector(Cluster(described.paths), random.Random(0))


@pytest.fixture
def fire(described, injector):
    """Execute steps; return why the last step was skipped, if it was."""

    def run(*steps):
        return [injector.fire(due) for due in plan(scenario_for(described, *steps), 1)][-1].skipped

    return run


def test_the_cleanup_after_a_killed_play_ends_only_its_own_faults(described):
    of_user = described.faults
    described.isolate("n2", fault_id=f"{OWNER}1")
    described.disturb(KILLED, "n2", f"{OWNER}2")
    described.disturb(PAUSED, "n3", f"{OWNER}3")
    play = PlayState(name="talk", process=identify(os.getpid()), run_id="")
    cleanup.publish(described.paths, play)

    assert cleanup.repair(described.paths, lambda _: None)

    assert described.faults == of_user
    assert described.restored == {"n2": UP, "n3": of_user.process_state("n3")}
    assert not cleanup.repair(described.paths, pytest.fail)


@pytest.mark.parametrize("repairs", [[], ["heal: all", "resume: all", "start: all"]], ids=len)
def test_repair_steps_and_the_end_of_a_play_leave_the_faults_of_the_user(
    described, injector, fire, repairs
):
    of_user = described.faults
    assert not fire("isolate: n2")
    assert not fire("pause: 'n2,n3'")

    if repairs:
        fire(*repairs)
    else:
        injector.undo_all()

    assert described.faults == of_user


def test_a_step_neither_repeats_nor_ends_a_fault_of_the_user(described, fire):
    of_user = described.faults

    assert fire("resume: n3")
    assert fire("start: n3")
    fire("restart: n3")
    assert described.faults == of_user
    assert bool(fire("isolate: n3")) == (described.fault != "no fault")


@pytest.mark.parametrize("action", ["kill", "stop", "restart"])
def test_a_step_ends_no_node_on_which_the_data_depends(described, fire, action):
    described.lose_folder("n1")
    described.lose_folder("n2")

    skipped = fire(f"{action}: n2")

    is_needed = described.has_silent_voter or not described.is_in_memory
    assert ("the data could be lost" in skipped) == is_needed


def test_a_scenario_is_refused_if_it_ends_more_voters_than_the_memory_can_spare(described):
    def check(*steps, is_refused):
        scenario = scenario_for(described, *steps)
        with pytest.raises(UsageError, match="could lose all") if is_refused else nullcontext():
            admit(described.paths, scenario, 1, "talk.yaml", has_load=False, is_stepped=False)

    check("pause: all", is_refused=False)
    check("kill: n1", is_refused=described.is_in_memory and described.has_silent_voter)
    check("kill: n1", "kill: n2", is_refused=described.is_in_memory)


def test_a_play_waits_for_every_node_that_the_user_has_not_disturbed(described):
    readiness = PlayReadiness(described.paths)
    expected = [name for name in described.names if name != "n3" or not described.faults]

    assert [node.name for node in readiness.await_recovery(pytest.fail).nodes] == expected
    described.statuses[expected[-1]] = {"caught_up": False}
    assert readiness.find_missing(described.view(), described.faults) == (
        f"{expected[-1]} to catch up"
    )


def test_a_leader_that_the_user_has_cut_off_from_the_other_voters_is_no_leader(described):
    readiness = PlayReadiness(described.paths)

    described.isolate("n1", *described.names[3:])

    assert readiness.find_missing(described.view(), described.faults) == "a leader"
