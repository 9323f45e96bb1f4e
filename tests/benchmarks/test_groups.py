"""The benchmark of consumer groups."""

import pytest

from tests.support.programs import program

from .scripts import run_benchmark


@pytest.mark.processes
def test_reads_and_acknowledgements_are_compared_with_set():
    program("redis-server", "system")

    done = run_benchmark("redis groups", "--entries", "1000", "--rounds", "1")

    assert [row.split()[0] for row in done.stdout.splitlines()[1:]] == ["XREADGROUP", "SET", "XACK"]
