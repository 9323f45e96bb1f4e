"""``with`` blocks of locks and semaphores that threads and tasks share, and how they end."""

import asyncio
import contextlib
import threading

import pytest

from raftcache.client import AsyncClient, Client, RequestError
from raftcache.client.recipes import AsyncLock, AsyncSemaphore, Lock, Semaphore
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, Request, refusal
from tests.support.memory_node import serving


def test_threads_sharing_a_semaphore_release_only_their_own_permits(store):
    """The first thread to leave is not the last one that entered."""
    first_is_in, second_is_in, first_is_out = (threading.Event() for _ in range(3))
    seen = []

    def first(places: Semaphore) -> None:
        with places:
            first_is_in.set()
            second_is_in.wait()
        first_is_out.set()

    def second(places: Semaphore) -> None:
        first_is_in.wait()
        with places as held:
            second_is_in.set()
            first_is_out.wait()
            seen.append(held.lost)
            seen.append(held.fence.key in store.values)

    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=30) as client:
        places = Semaphore(client, "s", 2)
        threads = [threading.Thread(target=work, args=(places,)) for work in (first, second)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    assert seen == [False, True]


def test_tasks_sharing_a_semaphore_release_only_their_own_permits(store):
    async def main(node: FakeNode) -> list[bool]:
        second_is_in, first_is_out = asyncio.Event(), asyncio.Event()
        async with AsyncClient([node.endpoint], timeout=30) as client:
            places = AsyncSemaphore(client, "s", 2)

            async def second() -> list[bool]:
                async with places as held:
                    second_is_in.set()
                    await first_is_out.wait()
                    return [held.lost, held.fence.key in store.values]

            async with places:
                task = asyncio.create_task(second())
                await second_is_in.wait()
            first_is_out.set()
            return await task

    with serving(store) as nodes:
        assert asyncio.run(main(nodes[0])) == [False, True]


@pytest.mark.parametrize("name", ["Lock", "Election"])
def test_reacquiring_a_held_lock_raises_instead_of_deadlocking(client, name, store):
    """Also through another object of the same name. ``acquire`` with a timeout returns None."""
    made, same = (client.recipe(name, "l", timeout=seconds).inner for seconds in (None, 100))

    async def nested():
        async with made:
            assert await same.acquire(timeout=0) is None
            for call in (made.acquire, made.__aenter__, same.__aenter__):
                with pytest.raises(RuntimeError, match="'l' is already held by this thread"):
                    await call()

    if client.loop is not None:
        client.run(nested())
    else:
        with made:
            assert same.acquire(timeout=0) is None
            for call in (made.acquire, made.__enter__, same.__enter__):
                with pytest.raises(RuntimeError, match="'l' is already held by this thread"):
                    call()
    with client.wrap(same):
        assert len(store.values) == 1


def test_another_thread_may_wait_for_the_same_lock_object(store):
    entered = []

    def wait(lock: Lock) -> None:
        with lock as held:
            entered.append(held)

    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=30) as client:
        lock = Lock(client, "l")
        with lock:
            thread = threading.Thread(target=wait, args=(lock,))
            thread.start()
        thread.join()
    assert len(entered) == 1


def test_a_block_may_be_left_by_another_task(node, store):
    """Some test runners set up a fixture in one task, and tear it down in another."""
    with connected("async", node) as client:
        lock = AsyncLock(client.inner, "l")

        client.run(lock.__aenter__())
        assert len(store.values) == 1
        client.run(lock.__aexit__(None, None, None))

        assert store.values == {}


def test_a_lock_that_is_entered_in_a_block_may_outlast_it(store):
    """An ExitStack enters it without a ``with`` statement of its own."""
    with serving(store) as nodes, Client([node.endpoint for node in nodes]) as client:
        outer, inner = Lock(client, "outer"), Lock(client, "inner")
        with contextlib.ExitStack() as stack:
            with outer:
                held = stack.enter_context(inner)
            client.get("k")  # time for a release in the background
            assert not held.lost
            assert held.fence.key in store.values

        assert store.values == {}


@pytest.mark.parametrize("error", [None, ZeroDivisionError()])
def test_failed_release_is_retried_in_the_background(client, error, store):
    """The session stays, because other locks depend on it."""
    store.refuse = lambda request: refusal("bad_request") if _deletes(request) else None
    other = client.recipe("Lock", "other").acquire()
    block = client.recipe("Lock", "l")
    held = block.__enter__()
    if error is None:
        with pytest.raises(RequestError, match="bad_request"):
            block.__exit__(None, None, None)
    else:
        block.__exit__(type(error), error, None)

    assert held.lost
    assert held.fence.key in store.values
    store.refuse = lambda _request: None
    client.until(lambda: held.fence.key not in store.values)
    assert not other.lost
    assert other.fence.key in store.values


def test_a_lock_is_lost_when_its_client_is_closed(client, store):
    lock = client.recipe("Lock", "l")
    held = lock.acquire()
    client.wrap(client._root).close()

    assert held.lost
    assert store.values == {}


def test_repr_shows_the_lock_name_and_state(client, kind):
    lock = client.recipe("Lock", "l")
    assert repr(lock.inner) == ("<Lock 'l'>" if kind == "sync" else "<AsyncLock 'l'>")
    held = lock.acquire()
    assert repr(held).startswith("<Held 'l': held for ")
    lock.release(held)
    assert repr(held) == "<Held 'l': released>"


def _deletes(request: Request) -> bool:
    return any(op["op"] == "delete" for op in request.get("ops", ()))
