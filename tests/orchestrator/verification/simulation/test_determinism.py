"""A run is a pure function of its seed and options."""

import json
import subprocess
import sys

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed

SEEDS = (3, 17)
SHORTER = RunOptions(changes={"events": 1_000})
VERBOSE = RunOptions(changes={"events": 1_000}, verbose=True)
PROGRAM = """
import json, sys
from orchestrator.verification.simulation.run import RunOptions, run_seed
options = RunOptions(changes={"events": 1_000})
print(json.dumps([run_seed(seed, options).trace_hash for seed in json.loads(sys.argv[1])]))
"""


@pytest.mark.processes
def test_trace_is_independent_of_the_hash_seed() -> None:
    printed = {
        subprocess.run(
            [sys.executable, "-c", PROGRAM, json.dumps(SEEDS)],
            env={"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)},
            check=True,
            capture_output=True,
            text=True,
        ).stdout.strip()
        for hash_seed in ("1", "4711")
    }

    assert printed == {json.dumps([run_seed(seed, SHORTER).trace_hash for seed in SEEDS])}


@pytest.mark.slow
def test_verbose_tracing_does_not_change_the_run() -> None:
    usual, verbose = run_seed(17, SHORTER), run_seed(17, VERBOSE)

    assert verbose.trace_hash == usual.trace_hash
    assert len(verbose.trace) > len(usual.trace)


@pytest.mark.slow
def test_different_seed_salt_or_options_change_the_trace() -> None:
    outcomes = [
        run_seed(17, SHORTER),
        run_seed(18, SHORTER),
        run_seed(17, RunOptions(changes={"events": 1_000}, salt=1)),
        run_seed(17, RunOptions(changes={"events": 1_000, "strikes": []})),
    ]

    assert len({outcome.trace_hash for outcome in outcomes}) == len(outcomes)
    assert outcomes[2].profile == outcomes[0].profile
