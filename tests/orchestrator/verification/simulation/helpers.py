"""What several tests of the simulator share."""

import json

from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.injector import FaultInjector
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.run import RunOptions, run_seed


def run_and_check(seed, options):
    """Return the outcome of a run that passes; otherwise fail with the command that repeats it."""
    outcome = run_seed(seed, options)
    arguments = f"--seed {seed} --profile {options.profile} --with '{json.dumps(options.changes)}'"
    assert outcome.ok, f"bin/cluster simulate {arguments}\n{outcome.detail}"
    return outcome


def faults_on(cluster, name):
    """Return an injector whose faults affect this node."""
    faults = FaultInjector(cluster, 1, KINDS)
    faults.some_node = lambda _: name
    return faults


def with_gateways(**changes):
    """Return the options of a short run with two gateways, all kinds of clients, and no faults."""
    usual = {
        "gateways": 2,
        "cache_clients": 2,
        "workers": ["record", "record", "pop", "move", "group"],
        "database_of_jobs": 15,
        "think_us": [0, 600_000],
        "faults": [],
        "fault_pause_us": [1_000_000, 3_000_000],
        "away_us": [10_000, 800_000],
        "faulty_ms": 8_000,
        "aims": [],
        "aim_effects": ["kill_gateway"],
        "value_bytes": 0,
        "small_input_bytes": 0,
        "cache_bytes": CALM.cache_bytes,
    }
    return RunOptions(profile="gateways", changes=usual | changes)
