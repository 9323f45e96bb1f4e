"""What several tests of the simulator share."""

import json

from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.injector import FaultInjector
from orchestrator.verification.simulation.run import run_seed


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
