"""Runs the programs of benchmarks/."""

import subprocess
import sys

from tests.support.paths import ROOT

BENCHMARKS = ROOT / "benchmarks"


def run_benchmark(name, *arguments, code=0, env=None):
    """Run a benchmark, check its exit code, and return the finished process."""
    command = [sys.executable, "-P", "-m", "benchmarks", *name.split(), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=env)
    assert done.returncode in (code if isinstance(code, tuple) else (code,)), done.stderr
    assert "Traceback" not in done.stderr
    return done
