"""Runs one seed of the simulator and describes its failure in a line."""

import re
from typing import Final

from orchestrator.verification.simulation.run import SWARM, RunOptions, run_seed

_WHERE: Final = re.compile(r"^(?:seed \d+: )?(?:n\d+: )?")
_ASSERTION: Final = re.compile(r"""AssertionError\((["'])(.*)\1\)$""")
_WIDTH: Final = 90


def run_one(seed: int, world: str = SWARM) -> str:
    """Run a seed; return how it failed, in a line, or an empty string."""
    outcome = run_seed(seed, RunOptions(profile=world))
    return "" if outcome.ok else brief(outcome.failure or "a run failed")


def brief(failure: str) -> str:
    """Return the first line of a failure without seed and node, shortened."""
    first = (failure.splitlines() or [""])[0]
    said = _WHERE.sub("", first)
    assertion = _ASSERTION.match(said)
    said = assertion[2] if assertion else said
    return said if len(said) <= _WIDTH else said[: _WIDTH - 1] + "…"
