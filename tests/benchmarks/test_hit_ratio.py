"""The benchmark that replays a trace."""

import lzma
import struct
import subprocess
import sys

from tests.support.paths import ROOT
from tests.support.programs import program

PROGRAM = ROOT / "benchmarks" / "hit_ratio.py"


def run(*arguments):
    command = [sys.executable, PROGRAM, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)


def test_each_policy_misses_each_key_once_if_all_keys_fit(tmp_path):
    program("redis-server", "system")
    trace = tmp_path / "loop.xz"
    trace.write_bytes(lzma.compress(struct.pack(">400I", *[*range(100)] * 4)))

    done = run(trace, "--keys", "1000")

    assert done.stdout.splitlines()[-1] == f"| 1,000 | 100 |{' 25.0 % |' * 4} 1.00 |", done.stderr


def test_a_trace_that_cannot_be_read_is_named(tmp_path):
    done = run(tmp_path / "missing")

    assert done.returncode == 2
    assert "cannot read" in done.stderr
