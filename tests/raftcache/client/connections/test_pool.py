"""A blocking client leaves file descriptors to its program."""

import math
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from raftcache.client import Client, Unreachable
from raftcache.client.connections.blocking import driver_pool, idle_drivers, transport
from raftcache.client.connections.shared import descriptors
from raftcache.client.recipes import outages
from raftcache.client.requests.clock import now_ms
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, wait_until


@pytest.fixture
def threads(monkeypatch):
    monkeypatch.setattr(driver_pool, "_pools", {})
    with ThreadPoolExecutor(8) as executor:
        yield executor


@pytest.fixture
def shared(node, threads):
    with Client(node.endpoint, timeout=BOUND_S) as client:
        yield client


def occupy(client, count):
    with ThreadPoolExecutor(1) as thread:
        return [thread.submit(client._drivers._driver, now_ms()).result()[0] for _ in range(count)]


def release(client, drivers):
    for driver in drivers:
        client._drivers._idle.put(driver)


def await_waiters(client, count):
    wait_until(lambda: len(client._drivers._idle._waiters) == count, "the threads wait")


@pytest.mark.parametrize(
    ("limit", "each", "size"),
    [(64, 4, 2), (256, 4, 8), (256, 7, 4), (1_024, 4, 56), (1_024, 7, 32), (None, 7, 64)],
)
def test_size_follows_the_limit(shared, monkeypatch, limit, each, size):
    monkeypatch.setattr(descriptors, "descriptor_limit", lambda: limit)
    monkeypatch.setattr(descriptors, "are_free", lambda _count, **_: True)
    monkeypatch.setattr(descriptors, "DESCRIPTORS_PER_CONNECTION", each)
    occupy(shared, size)
    with pytest.raises(Unreachable, match=r"was not sent.*ulimit -n"):
        occupy(shared, 1)


def test_further_threads_wait_in_order(shared, threads, monkeypatch):
    monkeypatch.setattr(descriptors, "have_room", lambda: False)
    busy = occupy(shared, 1)
    calls = []
    for count in (1, 2, 3):
        calls.append(threads.submit(shared.incr, "n"))
        await_waiters(shared, count)
    with pytest.raises(Unreachable):
        threads.submit(shared.incr, "n", timeout=0.01).result()
    assert shared.get("n") is None
    release(shared, busy)
    assert [call.result() for call in calls] == [1, 2, 3]
    assert threads.submit(shared.incr, "n").result() == 4


def test_interrupted_wait_loses_no_driver(monkeypatch):
    def interrupt(_seconds):
        idle.put("driver")
        raise KeyboardInterrupt

    idle = idle_drivers.IdleDrivers()
    signal = SimpleNamespace(wait=interrupt, give=lambda: None)
    monkeypatch.setattr(idle_drivers, "signal", lambda: signal)
    with pytest.raises(KeyboardInterrupt):
        idle.wait(now_ms())
    assert list(idle.drivers) == ["driver"]


@pytest.mark.parametrize(
    ("state", "deadline_ms"), [("busy", 350), ("stuck", 100), ("outage", 100), ("ended", 100)]
)
def test_cached_call_keeps_its_timeout_in_a_busy_pool(shared, monkeypatch, state, deadline_ms):
    def wait(_seconds):
        times.pop(0)
        idle._turns += state != "stuck"
        return len(times) == 1

    idle, times = idle_drivers.IdleDrivers(), [0, 100, 200, 250]
    monkeypatch.setattr(idle_drivers, "now_ms", lambda: times[0])
    monkeypatch.setattr(outages.Outage, "expect_answer", lambda *_: None)
    attempt = outages.Attempt(outages.outage_of(shared), BOUND_S)
    attempt.outage.is_known = state == "outage"
    attempt.begin_request(is_write=False)
    if state == "ended":
        attempt.end_request()

    extended_ms = idle._await_turn(SimpleNamespace(done=SimpleNamespace(wait=wait)), 100)

    attempt.end_request()
    assert extended_ms == deadline_ms


def test_watch_needs_only_its_own_descriptors(shared, monkeypatch):
    shared.get("k")
    monkeypatch.setattr(
        descriptors, "are_free", lambda count, **_: count <= descriptors.FOR_CONTEXT
    )
    with shared.watch("k") as watch:
        shared.set("k", "v")
        assert watch.next(BOUND_S).value == b"v"


def test_close_ends_the_waits(shared, store, threads, monkeypatch):
    monkeypatch.setattr(driver_pool, "DRIVERS_MAX", 1)
    store.trouble = lambda _node, request: "key" in request
    calls = [threads.submit(shared.get, "k")]
    wait_until(lambda: shared._drivers.size, "the first call has begun")
    calls += [threads.submit(shared.get, "k") for _ in range(3)]
    await_waiters(shared, 3)
    shared.close()
    for call in calls:
        with pytest.raises(ValueError, match="closed"):
            call.result()


def test_clients_share_the_drivers_of_the_process(shared, node, monkeypatch):
    monkeypatch.setattr(descriptors, "drivers_max", lambda: 4)
    shared._drivers._shrink_at_s = math.inf
    release(shared, occupy(shared, 4))
    with Client(node.endpoint) as other:
        occupy(other, 2)
        assert (shared._drivers.size, other._drivers.size) == (2, 2)
    assert len(occupy(shared, 4)) == 4


def test_idle_client_keeps_one_connection_per_remaining_driver(store, node, threads, monkeypatch):
    monkeypatch.setattr(driver_pool, "_SHRINK_S", 0.01)
    with Client(node.endpoint, timeout=BOUND_S) as client, MemoryNode(store=store) as other:
        drivers = occupy(client, 3)
        opened = [
            connection
            for driver in [*drivers, client._drivers._main]
            for connection in driver.transport.connect_ahead([other.endpoint, node.endpoint])
        ]
        release(client, drivers)
        monkeypatch.setattr(transport, "IDLE_MS", 0)
        wait_until(lambda: sum(not one.is_closed for one in opened) == 2, "the others are closed")
        assert threads.submit(client.incr, "n").result() == 1


@pytest.mark.slow
def test_search_for_a_leader_needs_two_connections(store, monkeypatch):
    def connect(*arguments):
        opened.append(connection_class(*arguments))
        counts.append(sum(not one.is_closed for one in opened))
        return opened[-1]

    opened, counts, connection_class = [], [], transport.Connection
    monkeypatch.setattr(transport, "Connection", connect)
    monkeypatch.setattr(transport, "are_plenty", lambda: False)
    store.trouble = lambda _node, _request: len(opened) < 4
    with ExitStack() as stack:
        endpoints = [stack.enter_context(MemoryNode(store=store)).endpoint for _ in range(5)]
        with Client(endpoints, timeout=BOUND_S) as client:
            assert client.get("k") is None
    assert max(counts) == 2


@pytest.mark.slow
def test_waits_for_locks_and_jobs_leave_the_pool_free(shared, threads, monkeypatch):
    def count():
        with view.lock("lock"):
            return view.incr("n")

    monkeypatch.setattr(driver_pool, "DRIVERS_MAX", 1)
    view = shared.namespace("app/")
    with view.lock("lock"):
        calls = [threads.submit(count) for _ in range(3)]
        job = threads.submit(view.queue("jobs").get)
        wait_until(lambda: len(shared._waits._waits) == 4, "all wait")
        assert not threads.submit(view.lock("lock").acquire, 0.05).result()
        assert not list(shared._watches)
        threads.submit(view.queue("jobs").put, "work").result()
        assert job.result() is not None
    assert sorted(call.result() for call in calls) == [1, 2, 3]


def test_eventlet_is_refused(shared, monkeypatch):
    patcher = SimpleNamespace(is_monkey_patched=lambda name: name == "thread")
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "eventlet.patcher", patcher)
        for wait in (True, False):
            with pytest.raises(RuntimeError, match=r"eventlet.*use gevent"):
                shared.set("k", "v", wait=wait)
    assert shared.get("k") is None
