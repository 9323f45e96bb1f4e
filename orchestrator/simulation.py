"""Keeps ``orchestrator.simulation.run`` importable; the simulator is in ``verification``."""

import sys

from .verification.simulation import run

__path__: list[str] = []
sys.modules[f"{__name__}.run"] = run
