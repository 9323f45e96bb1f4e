"""The benchmark of job systems at several gateways."""

import re

import pytest

from tests.support.redis_gateway import require_program

from .scripts import run_benchmark

pytestmark = pytest.mark.processes


def test_workers_at_three_gateways_run_the_jobs_of_one_queue_without_an_error():
    require_program("redis-benchmark")
    options = ["--only", "dramatiq", "--jobs", "6000", "--timed", "50", "--rounds", "1"]

    done = run_benchmark("jobs", "gateways", *options)

    assert re.search(r"\| dramatiq \| [\d,]+ \| [\d,]+ \| \d+\.\d\d \|", done.stdout)
