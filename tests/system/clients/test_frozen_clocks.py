"""Timeouts and sessions follow the real clock while freezegun or time-machine changes the time."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial

import pytest
import time_machine
from freezegun import freeze_time

from raftcache.client import AsyncClient, Client, NearCache, RequestError, State, recipes
from raftcache.client.requests.clock import now_ms
from tests.support.fake_node import FakeNode
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = [pytest.mark.processes, pytest.mark.raft_cluster(nodes=1, durability="memory")]

PAST = datetime(2001, 1, 1, tzinfo=UTC)
HOUR_S = 3_600
SHORT_S = 0.05
FREEZES = {
    "freezegun": partial(freeze_time, PAST),
    "freezegun, ticking": partial(freeze_time, PAST, tick=True),
    "freezegun, an hour for each reading": partial(freeze_time, PAST, auto_tick_seconds=HOUR_S),
    "time-machine": partial(time_machine.travel, PAST, tick=False),
    "time-machine, ticking": partial(time_machine.travel, PAST, tick=True),
}


@pytest.fixture(params=FREEZES)
def freeze(request):
    return FREEZES[request.param]


@pytest.fixture
def client(raft_cluster):
    return raft_cluster.client(timeout=BOUND_S, session_ttl=600)


def pass_an_hour(clock):
    (clock.shift if hasattr(clock, "shift") else clock.tick)(HOUR_S)


def test_waits_end_at_their_timeout(client, raft_cluster, freeze):
    raft_cluster.client(timeout=BOUND_S, session_ttl=600).lock("taken").acquire()

    with client.watch("k") as watch, freeze():
        assert client.lock("taken").acquire(timeout=SHORT_S) is None
        assert client.queue("empty").get(timeout=SHORT_S) is None
        assert watch.next(SHORT_S) is None


def test_calls_without_an_answer_end_at_their_timeout(freeze):
    with FakeNode(lambda *_: None) as node, freeze(), Client(node.endpoint, timeout=0.2) as client:
        with pytest.raises(RequestError):
            client.get("k")
        client.set("k", "v", wait=False)
        with pytest.raises(RequestError):
            client.flush(timeout=SHORT_S)


def test_locks_and_jobs_are_kept_when_the_time_jumps(client, freeze):
    states = []
    client.add_listener(states.append)
    client.queue("jobs").put("work")

    with client.lock("before") as before, client.queue("jobs").get() as job:
        with freeze() as clock, client.lock("during") as during:
            pass_an_hour(clock)
            client.incr("n")
            job.check()
            assert 0 < during.remaining <= 600
        before.check()

    assert wait_until(lambda: states) == [State.CONNECTED]


def test_background_threads_continue(raft_cluster, client, freeze):
    renewing = raft_cluster.client(timeout=BOUND_S, session_ttl=1)

    with freeze() as clock, NearCache(renewing, "") as near:
        assert near.get("k") is None
        began_ms = now_ms()
        pass_an_hour(clock)
        client.set("k", "v", wait=False)
        client.flush()
        while near.get("k") != b"v" or renewing.session().renewed_ms < began_ms + 300:
            assert now_ms() < began_ms + BOUND_S * 1_000
            threading.Event().wait(0.01)


def test_a_cached_function_waits_for_another_caller_only_up_to_its_limit(client, freeze):
    began, may_end = threading.Event(), threading.Event()

    @recipes.cached(client, ttl=600, wait=SHORT_S, patience=BOUND_S)
    def compute() -> str:
        if began.is_set():
            return "second"
        began.set()
        may_end.wait(BOUND_S)
        return "first"

    with ThreadPoolExecutor(1) as pool:
        pool.submit(compute)
        began.wait()
        with freeze():
            assert compute() == "second"
        may_end.set()


def test_the_asyncio_client_follows_the_real_clock_if_its_event_loop_does(raft_cluster):
    async def main():
        async with AsyncClient(raft_cluster.endpoints, timeout=BOUND_S) as client:
            with freeze_time(PAST, real_asyncio=True) as clock:
                async with client.lock("l") as held:
                    pass_an_hour(clock)
                    held.check()
                return await client.queue("empty").get(timeout=SHORT_S)

    assert asyncio.run(main()) is None


IMPORTS_LATE = """
from freezegun import freeze_time

with freeze_time("2001-01-01") as clock:
    from raftcache.client import Client

    client = Client.local(timeout=60)
    held = client.lock("l").acquire()
    clock.tick(3600)
    assert client.queue("empty").get(timeout=0.05) is None
held.check()
client.close()
"""


def test_the_client_may_be_imported_during_a_freeze(raft_cluster):
    done = subprocess.run(
        [sys.executable, "-c", IMPORTS_LATE],
        env=raft_cluster.environment,
        capture_output=True,
        text=True,
        timeout=BOUND_S,
        check=False,
    )

    assert (done.returncode, done.stderr) == (0, "")
