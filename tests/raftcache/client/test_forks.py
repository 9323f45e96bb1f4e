"""Clients that were created before a fork: the child has its own connections, session and locks."""

import asyncio
import gc
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from raftcache.client import AsyncClient, Client, forks
from raftcache.client.recipes import Lock, cached
from raftcache.client.recipes.outages import outage_of
from tests.support.clients import Blocking, connected
from tests.support.memory_node import serving
from tests.support.skips import needs_linux

from .forking import fork_in_c, in_child


@pytest.fixture(params=[os.fork, fork_in_c], ids=["python", "c"])
def fork(request):
    return request.param


def test_a_client_works_in_the_child_and_leaves_the_parents_session_alone(store, fork):
    with serving(store) as nodes, connected("sync", *nodes) as client:
        client.set("k", "v")

        def work() -> None:
            assert client.get("k") == b"v"
            client.set("k", "w", bind=True)
            client.inner.close()

        in_child(fork, work)
        assert client.get("k") is None, "the session of the child has ended"
        assert client.incr("n") == 1
    assert store.ops().count("session_open") == 2
    assert store.ops().count("session_close") == 2


@pytest.mark.slow
def test_a_client_that_another_thread_uses_works_in_the_child(store):
    """The thread does not exist in the child, so its locks are never released there."""
    is_over = threading.Event()
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:

        def work_on() -> None:
            while not is_over.is_set():
                client.set("other", "v")

        threads = [threading.Thread(target=work_on) for _ in range(3)]
        for thread in threads:
            thread.start()
        try:
            for _ in range(5):
                in_child(os.fork, lambda: client.set("k", "v"))
        finally:
            is_over.set()
            for thread in threads:
                thread.join()


def test_the_parents_lock_is_not_the_childs(store, fork):
    seen = []
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        lock = Lock(client, "l", on_risk=seen.append)
        with lock as held:

            def work() -> None:
                assert held.lost
                assert lock.acquire(timeout=0) is None
                lock.release(held)
                client.set("k", "v")
                client._session.ended = True
                client._keepalive.worker.wake()
                client.close()
                assert not seen

            in_child(fork, work)
            assert not held.lost
            assert held.fence.key in store.values


def test_a_cached_function_uses_the_cluster_in_the_child(store, fork):
    """The thread that probes the cluster during an outage does not exist in the child."""
    calls = []

    def double(x: int) -> int:
        calls.append(x)
        return 2 * x

    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        function = cached(client, ttl=60, patience=30)(double)
        outage_of(client).is_known = True

        def work() -> None:
            assert [function(1), function(1)] == [2, 2]
            assert calls == [1]

        in_child(fork, work)


def test_a_closed_client_stays_closed(store, fork):
    with serving(store) as nodes, connected("sync", *nodes) as client:
        client.set("k", "v")
        client.inner.close()

        def work() -> None:
            with pytest.raises(ValueError, match="closed"):
                client.get("k")
            client.inner.close()

        in_child(fork, work)


def test_an_async_client_works_in_the_child(store, fork):
    """It belongs to the event loop of its first call there."""
    with serving(store) as nodes, connected("async", *nodes) as client:
        client.set("k", "v")

        async def work() -> None:
            own: AsyncClient = client.inner
            assert await own.get("k") == b"v"
            await own.set("k", "w", bind=True)
            await own.close()

        in_child(fork, lambda: asyncio.run(work()))
        assert client.get("k") is None
        assert client.incr("n") == 1
    assert store.ops().count("session_close") == 2


@pytest.mark.slow
@pytest.mark.parametrize("first_use", ["state", "session", "incr", "close"])
def test_first_action_of_a_child_never_affects_the_parents_session(store, fork, kind, first_use):
    with serving(store) as nodes, connected(kind, *nodes, timeout=60) as client:
        client.set("k", "v", bind=True)
        parents = client.session().id

        def work():
            with asyncio.Runner() as runner:
                own = Blocking(client.inner, runner.get_loop() if kind == "async" else None)
                if first_use == "state":
                    assert own.state is None
                elif first_use == "session":
                    assert own.session().id != parents
                elif first_use == "incr":
                    assert own.incr("n") == 1
                own.close()
            gc.collect()

        in_child(fork, work)
        assert client.incr("n") == 1 + (first_use == "incr")
        assert client.get("k") == b"v"
        assert client.session().id == parents


def test_threads_that_make_their_first_call_at_once_share_one_new_session(store, fork, monkeypatch):
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        client.incr("n")
        connect = client._connect
        monkeypatch.setattr(client, "_connect", lambda: (time.sleep(0.05), connect()))

        def work():
            with ThreadPoolExecutor(8) as pool:
                assert sorted(pool.map(client.incr, ["n"] * 8)) == list(range(2, 10))

        in_child(fork, work)
        assert client.incr("n") == 10
    assert store.ops().count("session_open") == 2


def test_locks_that_another_thread_holds_during_the_fork_do_not_block_the_child(store, fork):
    is_locked, is_over = threading.Event(), threading.Event()
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        client.incr("n")

        def hold():
            with forks.process_lock(), client._sessions._numbering:
                is_locked.set()
                is_over.wait()

        def work():
            assert cached(client, ttl=60, patience=30)(lambda: client.incr("n"))() == 2

        with ThreadPoolExecutor(1) as pool:
            pool.submit(hold)
            is_locked.wait()
            try:
                in_child(fork, work)
            finally:
                is_over.set()


@pytest.mark.parametrize(
    "fork", [os.fork, pytest.param(fork_in_c, marks=needs_linux)], ids=["python", "c"]
)
def test_a_child_with_the_pid_of_its_ancestor_has_its_own_session(store, fork, monkeypatch):
    """A server that became a daemon starts workers for weeks, and pids are used again."""
    monkeypatch.setattr(forks, "getpid", partial(int, os.getpid()))
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        client.incr("n")
        in_child(fork, lambda: client.incr("n"))
        assert client.incr("n") == 3


def test_the_pid_shows_a_fork_if_the_kernel_wipes_no_memory(fork, monkeypatch):
    monkeypatch.setattr(forks._latest, "page", b"\1")
    parents = forks.generation()

    def work():
        childs = forks.generation()
        assert childs == forks.generation() != parents

        def check_grandchild():
            assert forks.generation() not in {parents, childs}

        in_child(fork, check_grandchild)

    in_child(fork, work)
    assert forks.generation() == parents


def test_the_parents_watch_continues_when_the_child_closes_it(store, fork):
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        watch = client.watch("k")
        assert watch.next(0) is None

        def work():
            with pytest.raises(RuntimeError, match="before a fork"):
                watch.next(0)
            watch.close()
            client.set("k", "v")
            client.close()

        in_child(fork, work)
        assert watch.next(60).value == b"v"


@needs_linux
def test_the_parents_event_loop_keeps_its_readers_when_the_child_closes_them(store, fork):
    """The garbage collector does so in the child, when it ends the calls of the parent."""
    with serving(store) as nodes, connected("async", *nodes) as client:
        [connection] = client.inner._transport.connections.values()
        epoll = Path(f"/proc/self/fdinfo/{connection._loop._selector.fileno()}")
        before = epoll.read_text()
        in_child(fork, connection.close)
        assert epoll.read_text() == before


def test_a_child_of_a_cached_function_leaves_the_parents_claim_alone(store, fork):
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:

        @cached(client, ttl=60, patience=30, key=str)
        def compute():
            child = fork()
            if child == 0:
                raise SystemExit
            os.waitpid(child, 0)
            return sum(key.endswith(b"!") for key in store.values)

        try:
            claims = compute()
        except SystemExit:
            os._exit(0)
        assert claims == 1
