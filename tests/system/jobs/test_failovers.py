"""Real job systems, with a worker at each of two gateways, through all kinds of failover."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from orchestrator.testing import RaftCluster
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

from .systems import REQUEST_TIMEOUT_MS, SENDER, SYSTEMS, WORKERS, JobSystem

pytest_plugins = ["orchestrator.testing"]
pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(400),
    pytest.mark.raft_cluster(fresh=True, settings={"cache": {"never_evict": [15]}}),
]

JOBS_AT_ONCE = 6
"""More jobs than there are workers, so that workers alternate between running jobs and waiting."""
JOBS_PER_STEP_MAX = 120
"""On a busy host, more jobs would slow down the step and the replay of the nodes' logs."""
WAIT_SECONDS = 2 * BOUND_S


def kill_the_leader(cluster: RaftCluster) -> None:
    cluster.kill_leader()


def pause_the_leader(cluster: RaftCluster) -> None:
    cluster.pause("leader")


def cut_the_leader_off(cluster: RaftCluster) -> None:
    cluster.isolate("leader")


def restart_each_node(cluster: RaftCluster) -> None:
    cluster.restart(rolling=True)


STEPS = (
    kill_the_leader,
    RaftCluster.start,
    pause_the_leader,
    RaftCluster.resume,
    cut_the_leader_off,
    RaftCluster.heal,
    restart_each_node,
)


def run_some_jobs(jobs: JobSystem) -> None:
    def have_run() -> bool:
        assert not jobs.exited()
        return jobs.runs().keys() == set(jobs.sent) and jobs.accepted() == jobs.sent

    for _ in range(JOBS_AT_ONCE):
        jobs.send()
    wait_until(have_run, f"all {len(jobs.sent)} jobs have run", WAIT_SECONDS, pause_s=0.05)


def await_each_worker(jobs: JobSystem) -> None:
    """Send jobs until each worker has run one of them."""
    first = len(jobs.sent)

    def all_work() -> bool:
        run_some_jobs(jobs)
        return jobs.workers_of(jobs.sent[first:]) == set(WORKERS)

    wait_until(all_work, "each worker runs a job", WAIT_SECONDS)


def run_jobs_until(jobs: JobSystem, end: threading.Event) -> None:
    for _ in range(JOBS_PER_STEP_MAX // JOBS_AT_ONCE):
        run_some_jobs(jobs)
        if end.is_set():
            return


@pytest.fixture(params=[*SYSTEMS, "taskiq"])
def jobs(request, raft_cluster, tmp_path):
    with (
        RedisGateway(raft_cluster.endpoints, timeout_ms=REQUEST_TIMEOUT_MS) as other_gateway,
        JobSystem(request.param, tmp_path) as system,
    ):
        system.start(SENDER, f"{raft_cluster.redis_url}/15")
        system.start(WORKERS[0], f"{raft_cluster.redis_url}/15")
        system.start(WORKERS[1], f"{other_gateway.redis_url}/15")
        yield system
        print(system.logs())  # noqa: T201 - pytest shows it if the test has failed


def test_each_job_runs_once_and_all_workers_go_on(raft_cluster, jobs):
    await_each_worker(jobs)

    for step in STEPS:
        end = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(run_jobs_until, jobs, end)
            try:
                step(raft_cluster)
            finally:
                end.set()
            running.result()
        await_each_worker(jobs)

    assert jobs.runs() == Counter(jobs.sent)
    assert not jobs.exited()
