"""Real job systems whose sender fills the memory, with the worker at another gateway."""

import pytest
import redis

from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

from .systems import SENDER, SYSTEMS, WORKERS, JobSystem

pytestmark = pytest.mark.processes

MIB = 1024 * 1024
NEVER_EVICT = ["redis/15/"]
WHOLE_CACHE = {"max_bytes": MIB}
JOB_SHARE = {"max_bytes": 2 * MIB, "max_job_percent": 50}
JOB_BYTES = 30_000
JOBS_AHEAD = 20
"""The sender has this many jobs to send, so that it takes whatever memory becomes free."""


def send_until(jobs: JobSystem, condition, what: str) -> None:
    def send_more() -> bool:
        assert not jobs.exited()
        for _ in range(JOBS_AHEAD - jobs.unanswered()):
            jobs.send()
        return condition()

    wait_until(send_more, what, 2 * BOUND_S, pause_s=0.05)


def refusals(nodes: Nodes) -> int:
    requests = nodes.done("n1", "status")["metrics"]["requests"]
    return sum(count for _, code, count in requests if code == "over_quota")


@pytest.fixture(params=SYSTEMS)
def jobs(request, tmp_path):
    with JobSystem(request.param, tmp_path) as system:
        yield system
        print(system.logs())  # noqa: T201 - pytest shows it if the test has failed


@pytest.mark.parametrize(
    ("limit", "delay_seconds"), [(WHOLE_CACHE, 0), (JOB_SHARE, 1)], ids=["cache", "share, delayed"]
)
def test_a_new_worker_runs_all_accepted_jobs_while_the_sender_keeps_the_memory_full(
    jobs, limit, delay_seconds, tmp_path, monkeypatch
):
    monkeypatch.setenv("JOB_BYTES", str(JOB_BYTES))
    monkeypatch.setenv("DELAY", str(delay_seconds))
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT, **limit})
        nodes.start()
        with (
            RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as of_sender,
            RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as of_worker,
        ):
            jobs.start(SENDER, f"{of_sender.redis_url}/15")
            send_until(jobs, jobs.refused, "the sender is refused")
            backlog = {*jobs.accepted()}
            assert backlog

            jobs.start(WORKERS[0], f"{of_worker.redis_url}/15")
            send_until(jobs, lambda: jobs.runs().keys() >= backlog, "the backlog has run")

            wait_until(lambda: not jobs.unanswered(), "the sender has finished")
            wait_until(lambda: jobs.runs().keys() == {*jobs.accepted()}, "all jobs have run")
            assert {*jobs.runs().values()} == {1}
            assert not jobs.exited()


@pytest.mark.parametrize("jobs", ["rq", "bullmq"], indirect=True)
def test_a_worker_that_has_used_up_the_reserve_continues_when_memory_is_freed(jobs, tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT, **WHOLE_CACHE})
        nodes.start()
        with (
            RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as gateway,
            redis.Redis.from_url(f"{gateway.redis_url}/15") as other_worker,
        ):
            jobs.start(SENDER, f"{gateway.redis_url}/15")
            for _ in range(JOBS_AHEAD):
                jobs.send()
            wait_until(lambda: not jobs.unanswered(), "the sender has finished")
            other_worker.lpop("empty")
            other_worker.set("first", bytes(MIB // 2))
            other_worker.set("second", bytes(MIB * 3 // 4 - 100_000))
            left = MIB * 5 // 4 - nodes.done("n1", "status")["sizes"]["job_bytes"]
            other_worker.set("third", bytes(left - 2_000))
            before = refusals(nodes)

            jobs.start(WORKERS[0], f"{gateway.redis_url}/15")
            wait_until(lambda: refusals(nodes) > before + 10, "the worker has retried")
            # The waiting worker must not hold up other scripts.
            other_worker.eval("return redis.call('DEL', KEYS[1])", 1, "first")

            wait_until(lambda: jobs.runs().keys() == {*jobs.sent}, "all jobs have run")
            assert {*jobs.runs().values()} == {1}
            assert not jobs.exited()
            assert "maxmemory" not in jobs.logs()
