"""Calls of a blocking client that has a connection: the caller sends the first request itself."""

import gc
import itertools
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import get_ident
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftcache.client import Client, Conflict, Get, OutcomeUnknown, Timeout
from raftcache.client.connections.blocking import direct_calls
from raftcache.client.connections.blocking.worker import Worker
from raftcache.client.connections.shared import session_manager, threads
from raftcache.client.connections.shared.connection import Connection
from raftcache.client.requests import members
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.sessions import WINDOW, AllocatedNumbers
from tests.support.fake_node import FakeNode, found, leader_at, refusal
from tests.support.memory_node import serving
from tests.support.node_scripts import assert_nothing_is_left, ends_with, what_is_open
from tests.support.waiting import wait_until

from .signals import Ctrl, Interruption, interruptions, on_signal

PATIENCE_S = 60
CALLS = {"get": lambda client: client.get("k"), "incr": lambda client: client.incr("n")}
READ_AND_WRITE = pytest.mark.parametrize("call", CALLS.values(), ids=list(CALLS))


@pytest.fixture(autouse=True)
def _caller_waits(monkeypatch):
    """On a slow host, the worker would otherwise continue some of the calls."""
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", PATIENCE_S * 1_000)
    monkeypatch.setattr(session_manager, "_CLOSE_MS", PATIENCE_S * 1_000)


@pytest.fixture(params=["caller", "worker"])
def waiter(request, monkeypatch):
    """Who waits for the reply to the first request."""
    if request.param == "worker":
        monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 0)


def set_silence(client, ms):
    """Set the time after which the client asks another node."""
    routing = client._routing
    routing.options = replace(routing.options, silence_ms_max=ms)
    routing.response_times.options = replace(routing.options, silence_ms=ms, silence_ms_min=ms)


def warm(*nodes, **options):
    """Return a client with a session, and with a connection to the first node as its leader."""
    client = Client([node.endpoint for node in nodes], timeout=PATIENCE_S, **options)
    set_silence(client, PATIENCE_S * 1_000)
    client.ping(nodes[0].endpoint)
    client._routing._position = 0
    client.set("k", "v")
    return client


def open_sockets(client):
    sockets = client._drivers._main.transport._context.started().opened
    return sum(not one.closed for one in sockets)


@contextmanager
def without_worker():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Worker, "do", lambda *_: pytest.fail("the call needed the worker"))
        yield


def once(strike):
    """Return trouble for the next request to a key."""
    left = [strike]
    return lambda node, request: bool("key" in request and left and not left.pop()(node))


def increments(store):
    return [request for request in store.requests if request["op"] == "incr"]


@pytest.mark.parametrize("exactly_once", [True, False])
@pytest.mark.parametrize("main", [True, False])
def test_common_calls_need_no_worker(store, main, exactly_once):
    store.follows_real_time = False

    def work():
        client.get("k")
        with without_worker():
            assert client.set("a", "b", ttl=2) == store.rev
            assert client.get("a") == client.get("a", local=True) == b"b"
            assert client.batch([Get("a")])[0].ttl == 2
            assert client.incr("n") == 1
            assert client.delete("a")
            assert client.get("a") is None

    with (
        serving(store) as nodes,
        warm(*nodes, exactly_once=exactly_once) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        work() if main else pool.submit(work).result()
    assert ("seq" in increments(store)[0]) is exactly_once


@pytest.mark.parametrize("exactly_once", [True, False])
@pytest.mark.parametrize("seconds", [PATIENCE_S, 1e6])
def test_caller_and_worker_give_the_node_the_same_timeout(store, exactly_once, seconds):
    with serving(store) as nodes, warm(*nodes, exactly_once=exactly_once) as client:
        set_silence(client, 500)
        client.incr("n", timeout=seconds)
        client._routing.on_failure(nodes[0].endpoint, 0)
        client.incr("n", timeout=seconds)
    first, *_, second = increments(store)
    assert first["timeout_ms"] == pytest.approx(second["timeout_ms"], rel=0.2)


def test_caller_learns_the_members(store, monkeypatch):
    monkeypatch.setattr(members, "REFRESH_MS", 0)
    with serving(store) as nodes, warm(*nodes) as client, without_worker():
        nodes[0].members = ["tcp://127.0.0.1:1"]
        client.get("k")
        assert client._routing.nodes.learned == ("tcp://127.0.0.1:1",)


def test_successful_write_runs_no_destructor_in_the_caller(store, waiter, monkeypatch):
    """Python would ignore a KeyboardInterrupt in it."""
    destroyed = []
    gc.collect()
    with serving(store) as nodes, warm(*nodes) as client:
        client.incr("n")
        monkeypatch.setattr(
            AllocatedNumbers, "__del__", lambda one: destroyed.append((id(one.of), get_ident()))
        )
        client.incr("n")
        assert (id(client._session.numbers), get_ident()) not in destroyed


def test_greenlets_leave_the_connections_to_the_worker(store, monkeypatch):
    """A wait for a socket would block all of them."""
    with serving(store) as nodes, warm(*nodes) as client, monkeypatch.context() as patch:
        monkey = SimpleNamespace(
            is_module_patched=lambda _name: True,
            get_original=lambda module, name: getattr(sys.modules[module], name),
        )
        patch.setitem(sys.modules, "gevent.monkey", monkey)
        patch.setattr(threads, "_GreenSignal", threads.Signal)
        patch.setattr(Connection, "await_frame", lambda *_: pytest.fail("the caller waited"))
        assert [client.incr("n") for _ in range(3)] == [1, 2, 3]


# Replies that the worker processes


def test_refusal_is_raised_without_a_second_request(store, waiter):
    with serving(store) as nodes, warm(*nodes) as client:
        with pytest.raises(Conflict):
            client.set("k", "w", if_mod_rev=0)
        assert client._session.numbers.free == WINDOW
    assert store.ops().count("set") == 2


def test_dropped_result_is_reported(store, waiter):
    with serving(store) as nodes, warm(*nodes) as client:
        store.refuse = lambda _request: {"reply_dropped": True}
        with pytest.raises(OutcomeUnknown, match="no longer stored"):
            client.incr("n")


def test_write_is_repeated_in_a_new_session_if_its_own_has_expired(store, waiter):
    with serving(store) as nodes, warm(*nodes) as client:
        former = client.session().id
        store.expire(former)
        assert client.incr("n") == 1
        assert client.session().id != former


@pytest.mark.parametrize("reply", [found(b"v"), refusal("not_leader")], ids=["forward", "refuse"])
def test_next_call_goes_to_the_leader_that_a_reply_names(store, waiter, reply):
    with serving(store, 2) as nodes, warm(*nodes) as client:
        replies = [reply | leader_at(nodes[1].endpoint)]
        store.refuse = lambda request: replies.pop() if replies and "key" in request else None
        assert client.get("k") == b"v"
        assert client.incr("n") == 1
        assert nodes[1].requests[-1]["op"] == "incr"


def test_write_takes_effect_once_if_the_leader_dies_before_it_replies(store, waiter):
    with serving(store, 2) as nodes, warm(*nodes) as client:
        store.trouble = once(FakeNode.die)
        assert client.incr("n") == 1
        assert client._session.numbers.free == WINDOW
    assert len(increments(store)) > 1
    assert len({request["seq"] for request in increments(store)}) == 1


def test_write_without_a_number_is_not_repeated_if_the_leader_dies(store, waiter):
    with serving(store, 2) as nodes, warm(*nodes, exactly_once=False) as client:
        store.trouble = once(FakeNode.die)
        with pytest.raises(OutcomeUnknown):
            client.incr("n")
    assert len(increments(store)) == 1


def test_write_without_a_number_avoids_a_connection_that_ended_while_it_was_idle(store):
    with serving(store) as others:
        with serving(store) as [leader]:
            client = warm(leader, *others, exactly_once=False)
        with client:
            [connection] = client._drivers._main.transport._connections.values()
            wait_until(connection.has_ended)
            assert client.incr("n") == 1


@READ_AND_WRITE
def test_another_node_is_asked_if_the_leader_is_silent(store, call, monkeypatch):
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 1)
    with serving(store, 2) as nodes, warm(*nodes) as client:
        set_silence(client, 75)
        store.trouble = lambda node, _request: node is nodes[0]
        assert call(client) in {b"v", 1}


def test_reply_to_another_request_completes_no_call(store, waiter):
    with serving(store) as nodes, warm(*nodes) as client:
        stale = b"\x83\xa2ok\xc3\xa2id\x01\xa5found\xc2"
        store.trouble = lambda node, _request: node.send_raw(stale) or node.send_raw(b"\xc1")
        assert [client.get("k") for _ in range(3)] == [b"v"] * 3


@READ_AND_WRITE
def test_sent_request_is_not_reported_as_unsent_if_the_worker_is_too_busy(store, call, monkeypatch):
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 0)
    with serving(store) as nodes, warm(*nodes) as client:
        store.trouble = lambda _node, request: "key" in request
        now = now_ms()
        monkeypatch.setattr(client, "_deadline_ms", lambda _timeout: now + 50)
        monkeypatch.setattr(direct_calls, "now_ms", lambda: now)
        with client._drivers._main.worker._running, pytest.raises(Timeout):
            call(client)
        assert client._session.numbers.free == WINDOW


# Signal handlers


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # of other garbage
@READ_AND_WRITE
def test_exception_at_any_line_leaves_no_number_and_no_socket_behind(store, waiter, call):
    """Also if the program keeps the exceptions, and with them the variables of the call.

    An exception at one of the few lines that pass a connection on keeps that connection open. This
    counts lines, not sockets: calls differ in length, so a line may be interrupted several times.
    """
    kept, lines_that_keep_sockets = [], set()
    with serving(store) as nodes, warm(*nodes) as client:
        session = client.session()
        for interruption in interruptions():
            sockets_before = open_sockets(client)
            with interruption:
                try:
                    call(client)
                except Ctrl as error:
                    kept.append(error)
            assert client.get("k") == b"v"
            assert session.numbers.free == WINDOW
            if open_sockets(client) > sockets_before:
                lines_that_keep_sockets.add(interruption.place)
        assert len(kept) > 50
        assert len(lines_that_keep_sockets) <= 9, lines_that_keep_sockets
        kept.clear()
        gc.collect()
        assert open_sockets(client) == 2
        assert client.session() is session


@pytest.mark.slow
def test_handler_may_use_the_client_at_any_line(store, waiter):
    counts = []

    def handler():
        assert client.get("k") == b"v"
        counts.append(client.incr("n"))

    with serving(store) as nodes, warm(*nodes) as client:
        for interruption in interruptions(handler=handler):
            with interruption:
                counts.append(client.incr("n"))
        assert sorted(counts) == list(range(1, 2 * interruption.number + 2))
        assert client._session.numbers.free == WINDOW
        assert open_sockets(client) == 2


@pytest.mark.slow
def test_handler_may_close_the_client_at_any_line(store, waiter):
    """A write that is reported as not sent has not taken effect."""
    with serving(store) as nodes:
        before, refused = what_is_open(), set()
        for number in itertools.count():
            client = warm(*nodes)

            def close(client=client):
                client.close()
                assert client._sessions.current is None

            with Interruption(number, handler=close) as interruption, suppress(OutcomeUnknown):
                try:
                    client.set(str(number), "v")
                except ValueError:
                    refused.add(str(number).encode())
            if not interruption.happened:
                break
            assert open_sockets(client) == 0
        client.close()
        assert refused
        assert not refused & store.values.keys()
        assert_nothing_is_left(before)


def test_handler_may_wait_for_a_thread_that_closes_the_client(store, monkeypatch):
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 200)

    def handler():
        with ThreadPoolExecutor(1) as pool:
            pool.submit(client.close).result()

    with serving(store) as nodes, warm(*nodes) as client, on_signal(handler) as send:
        store.trouble = lambda _node, request: "key" in request and not send()
        with pytest.raises(OutcomeUnknown, match="closed"):
            client.incr("n")
        assert "session_close" in store.ops()
        assert open_sockets(client) == 0


def test_frequent_signals_do_not_prolong_the_wait_for_a_silent_node(store, monkeypatch):
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 50)
    is_over, main = threading.Event(), get_ident()

    def send():
        while not is_over.wait(0.001):
            signal.pthread_kill(main, signal.SIGUSR1)

    with serving(store) as nodes, warm(*nodes) as client, on_signal(lambda: None):
        store.trouble = lambda _node, request: "key" in request
        with ThreadPoolExecutor(1) as pool:
            pool.submit(send)
            try:
                ends_with(Timeout, lambda seconds: client.get("k", timeout=seconds))
            finally:
                is_over.set()


def test_child_of_a_handler_leaves_the_call_to_its_parent(store):
    parent, statuses = os.getpid(), []

    def handler():
        child = os.fork()
        if child == 0:
            raise Ctrl
        statuses.append(os.waitpid(child, 0)[1])

    with serving(store) as nodes, warm(*nodes) as client:
        try:
            with Interruption(1, ":await_frame", handler=handler):
                assert client.incr("n") == 1
        finally:
            if os.getpid() != parent:
                os._exit(0)
        with without_worker():
            assert client.incr("n") == 2
    assert statuses == [0]


# Threads


@pytest.mark.parametrize(
    ("call", "error"), [(CALLS["get"], ValueError), (CALLS["incr"], OutcomeUnknown)]
)
def test_call_ends_when_another_thread_closes_the_client(store, call, error, monkeypatch):
    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 200)
    with serving(store) as nodes:
        before, asked = what_is_open(), threading.Event()
        with warm(*nodes) as client, ThreadPoolExecutor(1) as pool:
            store.trouble = lambda _node, request: "key" in request and not asked.set()
            pool.submit(lambda: asked.wait() and client.close())
            with pytest.raises(error, match="closed"):
                call(client)
        assert_nothing_is_left(before)


def test_short_lived_threads_use_the_same_connection(store):
    with serving(store) as nodes, warm(*nodes) as client:
        for _ in range(50):
            with ThreadPoolExecutor(1) as pool:
                pool.submit(client.incr, "n").result()
        [driver] = client._drivers._others
        assert len(driver.transport._connections) == 1
        assert client.get("n") == b"50"
