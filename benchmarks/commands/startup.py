"""Measures how long the commands `up`, `status` and `down` take.

benchmarks/run startup [--rounds 5]
"""

import argparse
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from benchmarks.options import add_shared_options
from benchmarks.peers.system import ROOT

COMMANDS = ("up", "status", "down")


def time_command(folder: str, command: str) -> float:
    """Run a command of bin/cluster in a folder; return the seconds it took."""
    program = [sys.executable, "-P", "-m", "orchestrator.cli", command]
    began = time.perf_counter()
    subprocess.run(
        program, cwd=folder, env={"PYTHONPATH": str(ROOT)}, capture_output=True, check=True
    )
    return time.perf_counter() - began


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_shared_options(parser, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Start, observe and stop clusters of three and nine nodes."""
    for nodes in (3, 9):
        rounds = []
        for _ in range(given.rounds):
            with tempfile.TemporaryDirectory(prefix="raftcache-startup-") as folder:
                Path(folder, "cluster.yaml").write_text(f"nodes: {nodes}\nbase_port: auto\n")
                rounds.append([time_command(folder, command) for command in COMMANDS])
        medians = [median(times) for times in zip(*rounds, strict=True)]
        figures = [
            f"{name} {seconds:.2f} s" for name, seconds in zip(COMMANDS, medians, strict=True)
        ]
        print(f"{nodes} nodes: {', '.join(figures)}", flush=True)
