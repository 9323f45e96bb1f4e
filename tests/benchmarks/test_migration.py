"""The benchmark of the import from Redis."""

import pytest

from tests.support.programs import program

from .scripts import run_benchmark


@pytest.mark.processes
def test_import_is_compared_with_a_pipeline():
    program("redis-server", "system")
    options = "--keys", "300", "--rounds", "1", "--only", "hashes", "--ttl", "--job-database"
    done = run_benchmark("redis migration", *options)

    assert done.stdout.startswith("300 hashes: pipeline ")
    assert "database 15: 300 keys" in done.stderr
