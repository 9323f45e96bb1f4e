"""The benchmark of restarts reaches the moment of a snapshot, and reports each kind of restart."""

import subprocess
import sys

import pytest

from .test_overload import BENCHMARKS


@pytest.mark.processes
def test_each_kind_of_restart_is_measured():
    small = ("--keys", "2000", "--snapshot-wal", "1MiB")
    command = [sys.executable, "-P", BENCHMARKS / "restart.py", *small]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    titles = [line.partition(":")[0] for line in done.stdout.splitlines()]
    assert titles == ["start of all nodes", "start of one node", "rolling restart", "failed writes"]
