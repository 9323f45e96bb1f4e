"""The benchmark that replays a trace."""

import lzma
import struct

import pytest

from tests.support.programs import program

from .scripts import run_benchmark


@pytest.mark.slow
def test_each_policy_misses_each_key_once_if_all_keys_fit(tmp_path):
    program("redis-server", "system")
    trace = tmp_path / "loop.xz"
    trace.write_bytes(lzma.compress(struct.pack(">400I", *list(range(100)) * 4)))

    done = run_benchmark("hit_ratio", trace, "--keys", "1000")

    assert done.stdout.splitlines()[-1] == f"| 1,000 | 100 |{' 25.0 % |' * 4} 1.00 |"


@pytest.mark.slow
def test_a_trace_that_cannot_be_read_is_named(tmp_path):
    assert "cannot read" in run_benchmark("hit_ratio", tmp_path / "missing", code=2).stderr
