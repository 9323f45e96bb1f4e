"""What a node reports about the senders and the workers of real job systems."""

import signal

import pytest
import redis

from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .systems import SENDER, SYSTEMS, WORKERS, JobSystem

pytestmark = pytest.mark.processes

NEVER_EVICT = ["redis/15/"]


@pytest.fixture
def nodes(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as started:
        write_settings(started["n1"], cache={"never_evict": NEVER_EVICT})
        started.start()
        yield started


@pytest.mark.parametrize("system", [*SYSTEMS, "taskiq"])
def test_a_job_in_a_cache_database_is_noticed_without_a_worker(system, nodes, tmp_path):
    with RedisGateway(nodes.endpoints) as gateway, JobSystem(system, tmp_path) as jobs:
        jobs.start(SENDER, f"{gateway.redis_url}/1")
        jobs.send()
        wait_until(jobs.accepted, "the job is accepted")

        [found] = nodes.done("n1", "status")["jobs"]["unprotected"]

    assert (found["database"], list(map(str.lower, found["systems"]))) == (1, [system])


@pytest.mark.parametrize("system", ["huey", "sidekiq"])
def test_an_idle_worker_is_recognized_without_any_job(system, nodes, tmp_path):
    def systems():
        found = nodes.done("n1", "status")["jobs"]["unprotected"]
        return [name.lower() for database in found for name in database["systems"]]

    with RedisGateway(nodes.endpoints) as gateway, JobSystem(system, tmp_path) as jobs:
        jobs.start(WORKERS[0], f"{gateway.redis_url}/0")

        wait_until(lambda: systems() == [system], "the library is known")


@pytest.mark.parametrize("system", ["celery", "bullmq"])
def test_the_workers_at_two_gateways_are_counted(system, nodes, tmp_path):
    def workers_of_served_queues():
        idle = nodes.done("n1", "inspect", topic="backlog").get("idle", ())
        return [item["waiting_workers"] for item in idle if item["last_served_ms"] is not None]

    with (
        RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as first,
        RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as second,
        JobSystem(system, tmp_path) as jobs,
    ):
        jobs.start(SENDER, f"{first.redis_url}/15")
        jobs.send()
        wait_until(jobs.accepted, "the job is accepted")
        for name, gateway in zip(WORKERS, (first, second), strict=True):
            jobs.start(name, f"{gateway.redis_url}/15")

        wait_until(lambda: len(WORKERS) in workers_of_served_queues(), "both workers wait")


@pytest.mark.parametrize("system", ["celery", "rq", "bullmq", "taskiq"])
def test_a_busy_worker_is_connected_until_it_dies(system, nodes, tmp_path, monkeypatch):
    def connected():
        queues = nodes.done("n1", "inspect", topic="backlog").get("queues", [])
        groups = nodes.done("n1", "inspect", topic="groups")["items"]
        return [queue["connected_workers"] for queue in queues + groups]

    monkeypatch.setenv("PAUSABLE", "1")
    paused = tmp_path / "paused"
    paused.touch()
    with (
        RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as gateway,
        JobSystem(system, tmp_path) as jobs,
    ):
        jobs.callback(paused.unlink, missing_ok=True)
        jobs.start(SENDER, f"{gateway.redis_url}/15")
        for _ in range(5):
            jobs.send()
        wait_until(lambda: not jobs.unanswered(), "the jobs are accepted")
        jobs.start(WORKERS[0], f"{gateway.redis_url}/15")
        wait_until(lambda: jobs.runs() and connected() == [1], "the busy worker is counted")

        jobs.send_signal(WORKERS[0], signal.SIGKILL)
        paused.unlink()  # RQ runs the job in another process group, which shares the connection.

        wait_until(lambda: connected() == [0], "no worker is connected")


@pytest.mark.parametrize("way", ["command", "transaction", "script"])
def test_each_way_to_read_serves_a_consumer_group(way, nodes):
    read = ("XREADGROUP", "GROUP", "billing", "first", "COUNT", 2, "STREAMS", "orders", ">")
    with RedisGateway(nodes.endpoints) as gateway, redis.from_url(gateway.redis_url) as client:
        client.xgroup_create("new", "billing", mkstream=True)
        client.rename("new", "orders")
        for number in range(5):
            client.xadd("orders", {"number": number})
        ways = {
            "command": lambda: client.execute_command(*read),
            "transaction": lambda: client.pipeline().execute_command(*read).execute(),
            "script": lambda: client.eval("return redis.call(unpack(ARGV))", 0, *read),
        }

        ways[way]()

    [group] = nodes.done("n1", "inspect", topic="groups")["items"]
    assert (group["lag"], group["pending"], group["consumers"]) == (3, 2, 1)
    assert group["last_served_ms"] is not None
