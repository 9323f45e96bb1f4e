"""The benchmark that compares the speed of job systems."""

import re

import pytest

from tests.support.redis_gateway import require_program
from tests.system.jobs.systems import command_of

from .scripts import run_benchmark

pytestmark = pytest.mark.processes


def test_the_table_has_the_rates_and_the_log_entries_per_job():
    require_program("redis-benchmark")
    command_of("sidekiq")

    table = run_benchmark("jobs speed", "--only", "sidekiq", "--jobs", "20", "--rounds", "1").stdout

    assert re.search(r"\| sidekiq \| working tree \| [\d,]+ \|  \| \d+\.\d\d \| \d", table)
    assert re.search(r"\| sidekiq \| Redis \| [\d,]+ \| \d+\.\d\d \[", table)
