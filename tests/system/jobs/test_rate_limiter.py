"""The rule behind the bursts of BullMQ's rate limiter, as the guide to jobs describes it."""

import json
import os
import subprocess

import pytest

from tests.support.programs import NODE_MODULES
from tests.support.redis_cluster import JOBS, Cluster

from .systems import command_of

pytestmark = pytest.mark.processes

DEFAULTS = {"backlog": 8, "concurrency": 5, "max": 100}


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        pytest.param({}, 5, id="until its slots are full"),
        pytest.param({"backlog": 3}, 3, id="until the queue is empty"),
        pytest.param({"max": 2}, 2, id="until the limit is reached"),
        pytest.param({"max": 2, "slowFetches": True}, 5, id="over several periods"),
    ],
)
def test_a_worker_collects_jobs_before_it_starts_the_first_job(options, expected):
    with Cluster() as cluster:
        settings = DEFAULTS | options | {"url": f"{cluster.gateway.redis_url}/{JOBS}"}
        fetched = subprocess.check_output(
            [*command_of("bullmq", "limiter"), json.dumps(settings)],
            env=os.environ | {"NODE_PATH": str(NODE_MODULES)},
        )

    assert int(fetched) == expected
