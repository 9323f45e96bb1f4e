"""The bulk calls of each job system, while a sender and a worker use the same queue.

docs/CONTRIBUTING.md shows how to run them with the sizes that the guide to jobs states.
"""

import os

import pytest
import yaml

from orchestrator.hosting.temporary import TemporaryCluster
from tests.support.paths import ROOT
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

from .systems import BULK, REQUEST_TIMEOUT_MS, SENDER, SYSTEMS, WORKERS, JobSystem

SIZES = {
    "celery": 200,
    "rq": 1_000,
    "dramatiq": 2_600,
    "huey": 2_600,
    "bullmq": 600,
    "sidekiq": 2_600,
}
"""Just enough jobs to need large transactions. Celery writes its jobs one by one."""
CHOSEN_SIZE = int(os.environ.get("RAFTCACHE_TEST_BULK_JOBS", "0"))
LOOP_SIZE = int(os.environ.get("RAFTCACHE_TEST_LOOP_JOBS", "10"))
WAIT_SECONDS = 4 * BOUND_S + CHOSEN_SIZE / 5
JOB_SECONDS = 0.3
"""The duration of a job, which also paces the sender. A fast worker would drain the backlog."""

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * WAIT_SECONDS)]


@pytest.fixture(scope="module")
def urls():
    """Return the job database's URLs at two gateways of a cluster with the shipped settings."""
    with TemporaryCluster(signals=False) as site:
        file = site.folder / "cluster.yaml"
        temporary = yaml.safe_load(file.read_text())
        settings = yaml.safe_load((ROOT / "cluster.yaml").read_text())
        settings |= {name: temporary[name] for name in ("cluster", "base_port")}
        file.write_text(yaml.safe_dump(settings))
        site.up()
        with RedisGateway(list(site.endpoints.values()), timeout_ms=REQUEST_TIMEOUT_MS) as other:
            yield f"{site.serve_redis()}/15", f"{other.redis_url}/15"


@pytest.fixture(params=SYSTEMS)
def jobs(request, urls, tmp_path, monkeypatch):
    monkeypatch.setenv("BULK_JOBS", str(CHOSEN_SIZE or SIZES[request.param]))
    monkeypatch.setenv("LOOP_JOBS", str(LOOP_SIZE))
    monkeypatch.setenv("JOB_BYTES", "1000")
    monkeypatch.setenv("JOB_SECONDS", str(JOB_SECONDS))
    with JobSystem(request.param, tmp_path) as system:
        system.start(SENDER, urls[0])
        system.start(WORKERS[0], urls[1])
        yield system
        print("", *system.calls(), sep="\n")  # noqa: T201


def run_a_job(jobs: JobSystem) -> None:
    def has_run() -> bool:
        assert set(jobs.exited()) <= {BULK}, jobs.logs()
        return jobs.sent[-1] in jobs.runs() and jobs.accepted() == jobs.sent

    jobs.send()
    wait_until(has_run, "the worker runs a new job", WAIT_SECONDS, pause_s=0.05)


def test_bulk_calls_lose_and_repeat_no_job(urls, jobs):
    run_a_job(jobs)
    program = jobs.start_bulk_calls(urls[0])

    def send_until_exit() -> list[str]:
        if not jobs.unanswered():
            jobs.send()
        return jobs.exited()

    wait_until(send_until_exit, "the bulk calls end", WAIT_SECONDS, pause_s=2 * JOB_SECONDS)
    assert program.poll() == 0, jobs.logs()
    run_a_job(jobs)

    runs = jobs.runs()
    assert set(runs.values()) == {1}
    assert jobs.found()
    for found in jobs.found():
        expected, actual = set(found["expected"]), set(found["actual"])
        assert len(actual) == len(found["actual"]), "a job is there twice"
        assert not expected - actual - runs.keys(), "jobs are lost"
        assert not actual - expected - set(jobs.sent), "jobs were not removed"
