"""The threads and tasks of a client continue after any exception."""

import asyncio
import logging
import threading

import pytest

from raftcache.client import AsyncNearCache, NearCache, State
from raftcache.client.connections.asyncio import session as async_session
from raftcache.client.connections.blocking import session as blocking_session
from raftcache.client.connections.blocking.worker import Worker
from raftcache.client.connections.shared import threads
from raftcache.client.connections.shared.guard import Guard
from raftcache.client.connections.shared.session_manager import SessionManager
from raftcache.client.near import reads
from raftcache.client.recipes.outages import Outage
from raftcache.client.requests import sessions
from raftcache.client.requests.clock import now_ms
from tests.support.clients import connected
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, wait_until


class UnusualError(BaseException):
    pass


ERRORS = pytest.mark.parametrize(
    "error", [RuntimeError, MemoryError, UnusualError, asyncio.CancelledError]
)


@pytest.fixture
def variant():
    return "plain"


@pytest.fixture
def fail_twice(monkeypatch):
    """Return a helper that makes the next two calls of a function fail.

    The helper returns a list that collects the types of the raised errors.
    """

    def patch(owner, name, error=RuntimeError):
        original, raised = getattr(owner, name), []

        def failing(*args, **kwargs):
            if len(raised) < 2:
                raised.append(error)
                raise error("planted")
            return original(*args, **kwargs)

        monkeypatch.setattr(owner, name, failing)
        return raised

    return patch


@pytest.mark.parametrize("error", [RuntimeError, SystemExit, KeyboardInterrupt])
@pytest.mark.parametrize(("once", "expected"), [(False, 3), (True, 1)])
def test_a_thread_calls_its_function_until_it_returns(error, once, expected, caplog):
    calls = []

    def work():
        calls.append(None)
        if len(calls) < 3:
            raise error

    threads.start(work, "example", once=once).join()

    assert len(calls) == expected
    assert caplog.messages == ["the thread example failed; the client continues"]


def test_only_a_failure_that_repeats_the_previous_one_is_not_logged(caplog):
    guard = Guard("work")
    for error in (KeyError, KeyError, OSError, None, OSError):
        with guard:
            if error is not None:
                raise error

    assert [record.exc_info[0] for record in caplog.records] == [KeyError, OSError, OSError]


def test_a_failing_log_handler_ends_no_thread(fail_twice):
    raised = fail_twice(logging.Logger, "handle")

    with Guard("work"):
        raise KeyError

    assert raised == [RuntimeError]


@ERRORS
def test_a_worker_runs_jobs_and_stops_while_its_background_work_fails(error):
    calls, stopped = [], []

    def on_idle():
        calls.append(None)
        raise error

    worker = Worker("example", on_idle)
    worker.wake()
    wait_until(lambda: len(calls) > 2)

    assert worker.do(lambda: 7, now_ms() + BOUND_S * 1_000) == 7
    worker.stop(lambda: stopped.append(True))
    assert stopped == [True]


@ERRORS
def test_renewals_continue(kind, client, store, fail_twice, monkeypatch, error):
    if kind == "async" and error is asyncio.CancelledError:
        error = OSError  # a task must end when it is cancelled
    raised = fail_twice(blocking_session if kind == "sync" else async_session, "renew", error)
    monkeypatch.setattr(sessions, "_RENEW_AT", 1e-4)
    client.session()

    client.until(lambda: "session_keepalive" in store.ops())
    assert len(raised) == 2
    assert client.state is State.CONNECTED


def test_a_lock_is_released_in_the_background_after_failures(client, store, fail_twice, caplog):
    lock = client.recipe("Lock", "l")
    held = lock.acquire()
    assert held.fence.key in store.values
    raised = fail_twice(SessionManager, "_delete_all")

    if client.loop is None:
        lock._release_later(held)
    else:
        client.loop.call_soon(lock._release_later, held)

    client.until(lambda: held.fence.key not in store.values)
    assert len(raised) == 2
    assert caplog.text.count("failed; the client continues") == 1


@ERRORS
def test_a_failing_listener_and_the_others_get_every_state(client, store, error):
    failing, other = [], []

    def fail(state):
        failing.append(state)
        raise error

    client.add_listener(fail)
    client.add_listener(other.append)
    client.set("k", "v")
    client.until(lambda: other)
    store.expire(*store.sessions)
    client.set("k", "v")

    client.until(lambda: failing == other == [State.CONNECTED, State.LOST, State.CONNECTED])


@pytest.mark.parametrize("kind", ["async"])
def test_other_listeners_are_called_after_one_has_ended_the_event_loop(client):
    def end_program(_state):
        raise SystemExit

    seen = []
    client.add_listener(end_program)
    client.add_listener(seen.append)
    client.loop.create_task(client.inner.session())
    with pytest.raises(SystemExit):
        client.loop.run_forever()

    assert client.until(lambda: seen) == [State.CONNECTED]


@pytest.mark.parametrize("kind", ["async"])
def test_listeners_run_in_the_event_loop_if_a_thread_ends_an_outage(client):
    callers, outage = [], client._routing.nodes.watch_outage
    client.add_listener(lambda _state: callers.append(threading.get_ident()))

    client.loop.call_soon(lambda: outage.set(is_active=True))
    client.until(lambda: callers)
    threads.start(lambda: outage.set(is_active=False), "example").join()

    client.until(lambda: len(callers) == 2)
    assert callers == [threading.get_ident()] * 2


@pytest.mark.parametrize("kind", ["sync"])
def test_a_listener_is_called_when_a_thread_can_be_started_again(client, fail_twice):
    seen, raised = [], fail_twice(blocking_session, "start")
    client.add_listener(seen.append)
    client.set("k", "v")

    assert client.until(lambda: seen) == [State.CONNECTED]
    assert len(raised) == 2


@pytest.mark.parametrize("function", ["poll", "read_all"])
def test_the_threads_of_near_caches_continue(kind, fail_twice, function):
    with MemoryNode() as node, connected(kind, node) as client:
        near = client.wrap((AsyncNearCache if client.loop else NearCache)(client.inner, ""))
        near.get("k")
        raised = fail_twice(reads, function)

        def has_failed_twice():
            client.incr("other")
            near._memory.wake(near._background.wake)
            return len(raised) == 2

        client.until(has_failed_twice)
        rev, began = client.set("k", "v"), near._memory.round_began
        client.until(lambda: near._memory.position().rev >= rev)
        client.until(lambda: near.get("k") == b"v" and near._memory.round_began > began)
        assert near.stats().resets == 0


def test_the_end_of_an_outage_is_noticed_after_failures(node, fail_twice):
    outage = Outage([node.endpoint])
    raised = fail_twice(outage, "send")

    outage.begin()
    wait_until(lambda: not outage.is_known)
    outage.close()

    assert len(raised) == 2
