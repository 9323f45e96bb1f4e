"""Runs with gateways keep all guarantees, reach every fault and aim, and leave no trace."""

import asyncio
import gc
import json
import logging
import random
import subprocess
import sys

import pytest

from orchestrator.verification.simulation.gateways.aims import AIMS
from orchestrator.verification.simulation.gateways.faults import GATEWAY_FAULTS
from orchestrator.verification.simulation.gateways.job_clients import LIBRARY_QUEUES, MODELS
from orchestrator.verification.simulation.gateways.replacements import _references
from orchestrator.verification.simulation.profiles import draw_profile
from orchestrator.verification.simulation.run import RunOptions, run_seed
from raftcache.client.connections.shared.zmq_context import ZmqContext
from raftcache.common.formats import redis_state
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named
from tests.support.effort import scaled

from ..helpers import run_and_check, with_gateways

SEEDS = (2, 13, 30)
SHORTER = RunOptions(profile="gateways", changes={"events": 3_000})
PROGRAM = """
import json, sys
from orchestrator.verification.simulation.run import RunOptions, run_seed
options = RunOptions(profile="gateways", changes={"events": 3_000})
print(json.dumps([run_seed(seed, options).trace_hash for seed in json.loads(sys.argv[1])]))
"""


@pytest.mark.slow
@pytest.mark.feature("gateways in the simulator")
@pytest.mark.parametrize("seed", range(1, 1 + scaled(20)))
def test_guarantees_hold_for_the_fixed_seeds(seed):
    run_and_check(seed, RunOptions(profile="gateways"))


@pytest.mark.slow
@pytest.mark.parametrize("kind", GATEWAY_FAULTS)
def test_guarantees_hold_under_each_single_fault_kind(kind):
    outcome = run_and_check(1, with_gateways(faults=[kind], cache_bytes=100_000))

    assert outcome.faults[kind] >= 1


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["outage", "kill_gateway", "fill_memory", "fill_all_disks"])
def test_guarantees_hold_in_a_database_that_no_setting_names(kind):
    unnamed = {"database_of_jobs": 0, "workers": list(LIBRARY_QUEUES)}

    outcome = run_and_check(1, with_gateways(**unnamed, faults=[kind], cache_bytes=100_000))

    assert outcome.profile.limits().never_evict == ()
    assert outcome.faults[kind] >= 1


@pytest.mark.slow
@pytest.mark.parametrize("aim", AIMS)
def test_every_aim_is_reached(aim):
    faults = ["outage"] if aim == "command.near_deadline" else ["stop_gateway"]
    options = with_gateways(faults=faults, aims=[aim], point_passes=0, faulty_ms=15_000)

    outcomes = (run_and_check(seed, options) for seed in range(1, 6))

    assert any(aim in outcome.points and "kill_gateway" in outcome.faults for outcome in outcomes)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stop_gateway", "depose_leader", "transfer"])
def test_restarts_and_failovers_repeat_no_popped_job(kind):
    outcome = run_and_check(1, with_gateways(faults=[kind], workers=["pop", "pop", "move"]))

    assert [name for name in outcome.counts if name.startswith("allowed repeat: the gateway")] == []


@pytest.mark.slow
def test_full_disks_lose_no_job():
    options = with_gateways(workers=["record"] * 3, faults=["fill_all_disks"], cache_clients=0)

    for seed in range(1, 6):
        run_and_check(seed, options)


@pytest.mark.slow
def test_slow_replies_hold_back_no_acknowledgement():
    """Under load, the recovery from other timeouts would hide that."""
    quiet = {"workers": ["record"], "cache_clients": 0, "think_us": [15_000_000, 25_000_000]}
    aimed = {"aims": ["pop.before_record"], "aim_effects": ["slow_replies"], "point_passes": 0}

    for seed in range(1, 16):
        run_and_check(seed, with_gateways(**quiet, **aimed, gateways=1, faulty_ms=30_000))


def test_drawn_profiles_cover_all_faults_aims_and_workers():
    profiles = [draw_profile(seed, "gateways") for seed in range(100)]

    assert {kind for profile in profiles for kind in profile.faults} > set(GATEWAY_FAULTS)
    assert {aim for profile in profiles for aim in profile.aims} == set(AIMS)
    assert {model for profile in profiles for model in profile.workers} == set(MODELS)
    assert {profile.gateways for profile in profiles} == {1, 2}
    assert {profile.database_of_jobs for profile in profiles} == {0, 15}


@pytest.mark.processes
def test_trace_is_independent_of_the_process_and_of_earlier_runs():
    def hashes_in_a_process(hash_seed):
        environment = {"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)}
        command = [sys.executable, "-c", PROGRAM, json.dumps(SEEDS)]
        return json.loads(subprocess.check_output(command, env=environment))

    backwards = [run_seed(seed, SHORTER).trace_hash for seed in reversed(SEEDS)]

    assert hashes_in_a_process("1") == hashes_in_a_process("4711") == backwards[::-1]


@pytest.mark.slow
def test_trace_is_independent_of_the_garbage_collector_and_of_reports(tmp_path):
    options = with_gateways(faults=["kill_gateway"])
    verbose = RunOptions(profile=options.profile, changes=options.changes, verbose=True)
    gc.disable()
    try:
        usual = run_seed(1, options)
    finally:
        gc.enable()

    reported = run_seed(1, verbose, tmp_path / "report.html")

    assert reported.trace_hash == usual.trace_hash
    assert any("g1 <- BRPOP" in line for line in reported.trace)
    assert "kill g" in (tmp_path / "report.html").read_text()


def state_of_the_process():
    log = logging.getLogger("raftcache")
    references = [(id(owner), name, id(value)) for owner, name, value in _references()]
    others = (ZmqContext.started, redis_state.secrets, list(log.handlers), log.propagate)
    return references, others, random.getstate(), asyncio.events._get_running_loop()


@pytest.mark.slow
def test_the_process_is_as_before_after_a_run_that_passes_and_one_that_fails():
    run_seed(1, with_gateways(faulty_ms=1))  # Some modules are imported on first use.
    before = state_of_the_process()

    run_and_check(1, with_gateways(faults=["kill_gateway"]))
    with Planted(bug_named("runs the rest of a transaction after a refused command")):
        assert not run_seed(1, with_gateways(think_us=[0, 10_000])).ok

    assert state_of_the_process() == before
    tasks = [each for each in gc.get_objects() if type(each).__name__ == "_Task"]
    assert all(task.done() for task in tasks)
