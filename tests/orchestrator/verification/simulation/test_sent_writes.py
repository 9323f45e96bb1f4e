"""The simulator sends every write of the table of operations, and a node accepts it."""

from itertools import product

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.nemesis.all_faults import ADMIN_WRITES
from orchestrator.verification.simulation.run import RunOptions
from raftcache.operations import WRITE_OPS

from .helpers import run_and_check

pytestmark = [pytest.mark.completeness, pytest.mark.slow]

PROFILES = ("edits", "jobs", "collections", "transactions", "admin_writes")
SEEDS = range(1, 9)
CHANGES = {
    "events": 1_000,
    "nodes": 1,
    "faults": list(ADMIN_WRITES),
    "fault_pause_us": [10_000, 50_000],
    "points": [],
}
"""One node that never fails answers the most requests in a short run."""


def test_the_simulator_sends_every_write(monkeypatch):
    missing, calls = set(WRITE_OPS), []
    request = SimulatedCluster.request

    def record(cluster, node, op, **fields):
        call = request(cluster, node, op, **fields)
        calls.append((op, call))
        return call

    monkeypatch.setattr(SimulatedCluster, "request", record)
    for seed, profile in product(SEEDS, PROFILES):
        run_and_check(seed, RunOptions(profile=profile, changes=CHANGES))
        missing -= {op for op, call in calls if call.outcome == "ok"}
        if not missing:
            break

    assert not missing, "draw them in orchestrator/verification/simulation/workload/requests.py"
