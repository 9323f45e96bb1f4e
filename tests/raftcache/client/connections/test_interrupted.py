"""Calls that end anywhere: by an exception of a signal handler, or because their task is cancelled.

Afterwards the client works, nothing stays held that nobody holds, and the client's other locks
are still held. No wait is unlimited, so that a key that was left behind fails a test.
"""

import asyncio
import gc
import itertools
import random
import signal
import threading
from contextlib import ExitStack, suppress

import pytest
import zmq

from raftcache.client import AsyncClient, Client, Get, RequestError, Set, State, recipes
from raftcache.client.connections.asyncio import direct_calls
from raftcache.client.connections.shared import threads
from raftcache.client.connections.shared.zmq_context import ZmqContext
from raftcache.client.recipes import AsyncLock, Election, Lock
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.response_times import RoutingLimits
from tests.support.clients import connected
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode
from tests.support.node_scripts import assert_nothing_is_left, what_is_open
from tests.support.waiting import BOUND_S, async_wait_until

from .signals import Ctrl, interruptions, on_signal

# Python warns of exceptions in destructors, and of objects that were only half constructed.
pytestmark = [
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]
RECIPES = ("/recipes/", "/locks/", "/block_end.py", "_client.py", "/steps.py")
"""The layers above single requests. The cases of plain calls cover those below."""


@pytest.fixture(autouse=True)
def _without_garbage_collection():
    """Recovery must not wait for a full collection, which is rare in a large process."""
    gc.disable()
    yield
    gc.enable()
    gc.collect()
    gc.collect()  # the first pass frees what weak dictionaries had


def without_log(client):
    """Keep the event loop from logging each exception that ends a callback."""
    if client.loop is not None:
        client.loop.set_exception_handler(lambda *_: None)
    return client


def watch(client):
    with client.watch("k", from_rev=1) as events:
        assert events.next(BOUND_S).value == b"v"


def lock(client):
    with Lock(client, "l", timeout=BOUND_S):
        pass


def election(client):
    with Election(client, "l", timeout=BOUND_S, on_risk=lambda _held: None) as leadership:
        assert not leadership.at_risk


def cached(client):
    function = recipes.cached(client, ttl=60, patience=BOUND_S, key=str)(abs)
    assert function(next(ARGUMENTS)) > 0


async def async_watch(client):
    async with client.watch("k", from_rev=1) as events:
        assert (await events.next(BOUND_S)).value == b"v"


async def async_lock(client):
    async with AsyncLock(client, "l", timeout=BOUND_S):
        await asyncio.sleep(0)


async def async_semaphore(client):
    async with recipes.AsyncSemaphore(client, "l", 2, timeout=BOUND_S):
        pass


async def async_acquire(client):
    made = AsyncLock(client, "l")
    await made.release(await made.acquire(timeout=BOUND_S))


async def async_cached(client):
    function = recipes.async_cached(client, ttl=60, patience=BOUND_S, key=str)(asyncio.sleep)
    await function(-next(ARGUMENTS))


ARGUMENTS = itertools.count(1)
PLAIN_CALLS = {
    "get": lambda client: client.get("k"),
    "set": lambda client: client.set("other", "w"),
    "batch": lambda client: client.batch([Get("k"), Set("other", "w")]),
    "session": lambda client: client.session(),
}
CALLS = {
    "sync": PLAIN_CALLS | {"watch": watch, "lock": lock, "election": election, "cached": cached},
    "async": PLAIN_CALLS
    | {"watch": async_watch, "lock": async_lock, "semaphore": async_semaphore}
    | {"cached": async_cached, "acquire": async_acquire},
}
CALLS["sync"]["items"] = lambda client: list(client.items("k"))


def usable_check(client, store):
    """Return a function that asserts that the client works and holds only one other lock."""
    client.set("k", "v")
    mine = client.recipe("Lock", "mine").acquire()
    numbers = mine.session.numbers

    def check(place=""):
        assert client.get("k") == b"v"
        client.until(lambda: list(store.bound) == [mine.fence.key], f"no key left {place}")
        client.until(lambda: numbers.ack == numbers.last, f"all writes are settled {place}")
        assert not mine.lost

    return check


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "name", "within"),
    [
        *(("sync", name, RECIPES) for name in ("lock", "cached")),
        *(("async", name, RECIPES) for name in ("lock", "cached")),
        pytest.param("sync", "election", RECIPES, marks=pytest.mark.slow),
        pytest.param("async", "semaphore", RECIPES, marks=pytest.mark.slow),
        *(("sync", name, ()) for name in (*PLAIN_CALLS, "items")),
        ("async", "set", ()),
        pytest.param("sync", "watch", (), marks=pytest.mark.slow),
        pytest.param("async", "lock", ("/connections/",), marks=pytest.mark.slow),
    ],
)
def test_exception_at_any_line_leaves_the_client_usable(kind, name, within, store, node):
    with connected(kind, node, session_ttl=600) as client:
        check = usable_check(without_log(client), store)
        for interruption in interruptions(*within):
            with interruption:
                client.run(CALLS[kind][name](client.inner))
            check(interruption.place)


@pytest.mark.slow
def test_exception_at_any_line_of_a_queues_get_leaves_no_job_claimed(kind):
    with MemoryNode() as node, connected(kind, node, session_ttl=600) as client:
        queue = without_log(client).recipe("WorkQueue", "mail", max_attempts=999_999)
        queue.put("job")
        for interruption in interruptions("/queues/", "/locks/", "/block_end.py"):
            job = None
            with interruption:
                job = queue.get(0)
            if job is not None:
                client.wrap(job).release()
            client.until(lambda: queue.stats().waiting == 1)


@pytest.mark.parametrize("name", ["lock", "cached"])
def test_key_that_a_failed_call_wrote_in_a_new_session_is_deleted(name, kind, store, node):
    """The cluster has ended the session that the call began in, so it repeated the write."""

    def execute_and_fail(request):
        if request["op"] == "set" and request["session"] in store.sessions:
            store.ask(**request)
            return refusal("internal", "unknown")
        return None

    with connected(kind, node, session_ttl=600) as client:
        store.expire(client.session().id)
        store.refuse = execute_and_fail
        with suppress(RequestError):
            client.run(CALLS[kind][name](client.inner))

        client.until(lambda: [event["kind"] for event in store.events] == ["set", "delete"])


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["late reply", "lost connection"])
def test_exception_while_a_connection_is_replaced_leaves_the_client_usable(trouble, store, node):
    """The first request of each write gets no reply. The lock is released in the background."""
    seen = set()

    def strike(_node, request):
        if request["op"] != "set" or not request.get("bind") or request["seq"] in seen:
            return False
        seen.add(request["seq"])
        if trouble == "lost connection":
            node.disconnect()
        return True

    with connected("async", node, session_ttl=600) as client:
        check = usable_check(without_log(client), store)
        ms = 10 if trouble == "late reply" else 1_000
        client._routing.options = RoutingLimits(
            connect_ms=ms, silence_ms_max=ms, rest_ms=0, backoff_ms=0
        )
        store.trouble = strike
        for interruption in interruptions(
            ":_check_", "callbacks.py:_run", "retire", ":close", ":_close"
        ):
            with interruption:
                client.run(async_lock(client.inner))
            check(interruption.place)


@pytest.mark.slow
def test_exception_at_any_line_of_a_background_release_leaves_no_key(store, node):
    async def abandon(held):
        made.inner._release_later(held)
        with interruption:
            await asyncio.wait(list(client._sessions._cleanups))

    with connected("async", node, session_ttl=600) as client:
        check = usable_check(without_log(client), store)
        made = client.recipe("Lock", "l")
        for interruption in interruptions("session", "/callbacks.py", "/guard.py"):
            client.run(abandon(made.acquire(BOUND_S)))
            client.until(lambda: not client._sessions._cleanups, interruption.place)
            check(interruption.place)


@pytest.mark.slow
def test_exception_at_any_line_of_a_renewal_does_not_stop_the_renewals(store, node):
    async def renew_now():
        session.renewed_ms = due_ms = now_ms() - session.ttl_ms / 2
        client._sessions._use(session)
        with interruption:
            await async_wait_until(lambda: session.renewed_ms > due_ms)
            await client.inner.ping(node.endpoint)  # after the check of the lock's key

    with connected("async", node, session_ttl=600) as client:
        check = usable_check(without_log(client), store)
        session = client.session()
        for interruption in interruptions("session", "/callbacks.py", "/guard.py"):
            client.run(renew_now())
            check(interruption.place)
            assert not client._sessions._renewing.done(), interruption.place


@pytest.mark.slow
def test_exception_while_a_task_takes_over_a_write_delays_no_call(store, node, monkeypatch):
    """The first request of each write gets no reply, as on a busy host."""
    seen = set()

    def is_first(_node, request):
        if request["op"] != "set" or request["seq"] in seen:
            return False
        seen.add(request["seq"])
        return True

    monkeypatch.setattr(direct_calls, "DIRECT_WAIT_MS", 1)
    with connected("async", node, session_ttl=600) as client:
        check = usable_check(without_log(client), store)
        client._routing.options = RoutingLimits(silence_ms_max=10, rest_ms=0, backoff_ms=0)
        store.trouble = is_first
        for interruption in interruptions("/direct_calls.py", "/callbacks.py", "manager.py:send"):
            with interruption:
                writing = client.inner.set("other", "w", timeout=100_000)
                client.run(asyncio.wait_for(writing, BOUND_S))
            check(interruption.place)


@pytest.mark.slow
def test_exception_while_a_batch_is_started_never_repeats_its_writes(store, node):
    async def write_together(keys):
        writes = [client.inner.incr(key, timeout=100_000) for key in keys]
        await asyncio.wait_for(asyncio.gather(*writes, return_exceptions=True), BOUND_S)

    with connected("async", node, session_ttl=600) as client:
        without_log(client).session()
        for interruption in interruptions("/request_queue.py", "/batching.py", "/callbacks.py"):
            with interruption:
                client.run(write_together([f"{name}{interruption.number}" for name in "ab"]))
            client.set("last", "1")

    assert set(store.values.values()) == {b"1"}


def test_exception_that_the_program_keeps_blocks_no_later_write(kind, node):
    """Its traceback keeps the sequence numbers of the interrupted write from being destroyed."""
    with connected(kind, node, session_ttl=600) as client:
        numbers = without_log(client).session().numbers
        client.set("k", "v")
        kept = []
        for interruption in interruptions("session"):
            with interruption:
                try:
                    client.set("k", "v")
                    client.batch([Set("k", "v")])
                except Ctrl as error:
                    kept.append(error)
            client.until(lambda: numbers.ack == numbers.last, interruption.place)


def test_exception_while_a_write_without_a_number_is_sent_never_repeats_it(store, node):
    with connected("async", node, exactly_once=False) as client:
        for interruption in interruptions(":_send_waiting", ":try_send"):
            with interruption:
                without_log(client).incr(str(interruption.number))
            client.ping(node.endpoint)

    assert set(store.values.values()) == {b"1"}


@pytest.mark.slow
@pytest.mark.parametrize("name", CALLS["async"])
def test_task_cancelled_at_any_point_leaves_the_client_usable(name, store, node):
    async def is_cancelled(turns):
        task = asyncio.ensure_future(CALLS["async"][name](client.inner))
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
        return task.cancelled()

    with connected("async", node, session_ttl=600) as client:
        check = usable_check(client, store)
        for turns in itertools.count():
            was_cancelled = client.run(is_cancelled(turns))
            check()
            if not was_cancelled:
                break


@pytest.mark.slow
def test_exception_at_any_line_while_the_session_is_opened_blocks_no_other_write(node):
    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        for interruption in interruptions("session", "_client.py", ":_connect", ":__init__"):
            async with AsyncClient(node.endpoint, timeout=BOUND_S) as client:
                with interruption:
                    await client.session()
                await client.set("k", "v")
                assert client.state is State.CONNECTED

    asyncio.run(main())


@pytest.mark.slow
def test_closing_may_be_interrupted_at_any_line_and_called_again(store, node):
    before = what_is_open()
    for interruption in interruptions():
        client = Client(node.endpoint, timeout=BOUND_S)
        held = Lock(client, "l").acquire(BOUND_S)
        with interruption:
            client.close()
        client.close()
        assert held.fence.key not in store.values
    assert_nothing_is_left(before)


def test_exception_while_a_socket_is_created_leaves_no_socket_open():
    """Closing the last client would wait for an open socket forever."""
    made = []

    def create(*args):
        made.append(zmq.Socket(*args))
        return made[-1]

    with ExitStack() as stack:
        other = ZmqContext()  # so that a failure does not block this test
        other.started()
        stack.callback(other.end)
        stack.callback(lambda: [socket.close() for socket in made])
        for interruption in interruptions():
            context = ZmqContext()
            sockets = context.started()
            with interruption:
                sockets.socket(zmq.DEALER, socket_class=create)
            context.end()
            assert all(socket.closed for socket in made), interruption.place


def interrupt(*_):
    raise Ctrl


@pytest.mark.slow
def test_signals_at_random_moments_leave_the_client_usable(store, node):
    """Real signals also arrive while the thread waits."""
    chance = random.Random(5)
    former = signal.signal(signal.SIGALRM, interrupt)
    try:
        with connected("sync", node, session_ttl=600) as client:
            check = usable_check(client, store)
            for _ in range(200):
                call = chance.choice(list(CALLS["sync"].values()))
                with suppress(Ctrl):
                    signal.setitimer(signal.ITIMER_REAL, chance.uniform(1e-5, 5e-3))
                    call(client.inner)
                    signal.setitimer(signal.ITIMER_REAL, 0)
                check()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, former)


def test_exception_of_a_signal_handler_is_not_replaced_when_a_thread_starts(monkeypatch):
    """``threading.Condition`` replaces it if its wait is interrupted at the wrong moment."""

    def start_thread(_thread):
        held = threading.Lock()
        with held:
            held.release()
            raise Ctrl

    monkeypatch.setattr(threading.Thread, "start", start_thread)
    with pytest.raises(Ctrl):
        threads.start(lambda: None, "thread")


def test_interrupted_wait_for_a_silent_node_delays_no_other_call(store, node):
    with Client(node.endpoint, timeout=BOUND_S) as client, on_signal(interrupt) as send:
        store.trouble = lambda _node, request: request.get("key") == b"slow" and not send()
        with pytest.raises(Ctrl):
            client.get("slow", timeout=100_000)
        assert client.get("k") is None
