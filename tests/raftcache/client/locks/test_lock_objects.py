"""Lock objects: their timeout, ``release`` without an argument, and ``contenders``."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import Client, RequestError, Timeout, recipes
from raftcache.client.recipes import AsyncLock, Contenders, Lock
from tests.support.clients import connected
from tests.support.fake_node import Request, refusal
from tests.support.memory_node import serving
from tests.support.waiting import BOUND_S

NAMES = pytest.mark.parametrize("name", ["Lock", "Semaphore", "Election"])


def make(name, client, **options):
    places = [1] if name == "Semaphore" else []
    return client.recipe(name, "l", *places, **options)


@NAMES
def test_a_block_waits_no_longer_than_its_timeout(client, name, store):
    held = make(name, client).acquire()
    made = make(name, client, timeout=0.01)

    with (
        pytest.raises(Timeout, match=r"'l' was not acquired within 0\.01 s") as caught,
        made,
    ):
        raise AssertionError("it can't be entered")
    assert caught.value.applied == "no"
    assert set(store.values) == {held.fence.key}

    made.release(held)
    with made as mine:
        assert not mine.lost


@NAMES
def test_acquire_defaults_to_the_timeout_of_the_lock(client, name):
    made = make(name, client, timeout=0)
    held = made.acquire()
    assert held is not None
    assert made.acquire() is None
    assert made.acquire(timeout=0.01) is None


@pytest.mark.parametrize("timeout", ["1", float("nan")])
def test_invalid_timeout_is_refused(timeout):
    with (
        Client("tcp://127.0.0.1:1") as client,
        pytest.raises((TypeError, ValueError), match="timeout"),
    ):
        Lock(client, "l", timeout=timeout)


def test_the_other_kind_of_client_is_refused(client, kind):
    for name, options in (("Lock", {}), ("Semaphore", {"places": 2}), ("Election", {})):
        right, wrong = (name, f"Async{name}") if kind == "sync" else (f"Async{name}", name)
        with pytest.raises(TypeError, match=f"needs an? .*Client, not .* use {right} for"):
            getattr(recipes, wrong)(client.inner, "l", **options)
    wrong, right = recipes.cached, recipes.async_cached
    if kind == "sync":
        wrong, right = right, wrong
    with pytest.raises(TypeError, match=f"use {right.__name__} for"):
        wrong(client.inner, ttl=1)


def test_a_name_is_a_string():
    with Client("tcp://127.0.0.1:1") as client, pytest.raises(TypeError, match="must be a str"):
        Lock(client, b"l")


@NAMES
def test_release_needs_no_argument(client, name, store):
    made = make(name, client)
    for _ in range(2):
        held = made.acquire()
        made.release()
        assert held.lost
        assert store.values == {}
    with pytest.raises(RuntimeError, match="holds no lease on 'l'"):
        made.release()


def test_last_acquired_permit_is_released_first(client):
    places = client.recipe("Semaphore", "s", 2)
    first, second = places.acquire(), places.acquire()
    places.release()
    assert (first.lost, second.lost) == (False, True)
    places.release()
    assert first.lost


def test_a_thread_does_not_release_the_lock_of_another(node):
    """Its ``acquire`` may have timed out before a ``finally`` that releases."""
    with Client(node.endpoint, timeout=BOUND_S) as client, ThreadPoolExecutor(1) as pool:
        lock = Lock(client, "l")
        held = lock.acquire()
        assert pool.submit(lock.acquire, 0).result() is None
        with pytest.raises(RuntimeError, match="holds no lease"):
            pool.submit(lock.release).result()
        assert not held.lost


def test_a_lock_that_wait_for_acquired_can_be_released(store):
    """``wait_for`` runs it in a task of its own, in some versions of Python."""
    with serving(store) as nodes, connected("async", *nodes) as client:
        lock = AsyncLock(client.inner, "l")

        async def main() -> None:
            await asyncio.create_task(lock.acquire())
            await lock.release()

        client.run(main())
    assert store.values == {}


def test_failed_release_inside_a_block_is_completed_in_the_background(client, store):
    lock = make("Lock", client)
    store.refuse = lambda request: refusal("bad_request") if _deletes(request) else None
    with pytest.raises(RequestError, match="bad_request"), lock:
        lock.release()
    store.refuse = lambda _request: None
    client.until(lambda: store.values == {})


def _deletes(request: Request) -> bool:
    return any(op["op"] == "delete" for op in request.get("ops", ()))


def test_a_lock_shows_who_holds_it_and_who_waits(client, node, store):
    lock = client.recipe("Lock", "l")
    assert lock.contenders() == Contenders([], [])
    lock.acquire()
    mine = f"{os.uname().nodename}:{os.getpid()}".encode()
    assert lock.contenders() == Contenders([mine], [])

    with Client(node.endpoint, timeout=BOUND_S) as other, ThreadPoolExecutor(1) as pool:
        theirs = other.namespace(client._prefix).lock("l", identifier="web-2")
        waiting = pool.submit(theirs.acquire, BOUND_S)
        client.until(lambda: len(store.values) == 2)
        assert lock.contenders() == Contenders([mine], [b"web-2"])
        lock.release()
        assert waiting.result() is not None


def test_a_semaphore_has_several_holders_and_an_election_candidates(client):
    places = client.recipe("Semaphore", "s", 2, identifier="web-1")
    election = client.recipe("Election", "e", "ada")
    for made in (places, places, election):
        assert made.acquire() is not None
    assert places.contenders() == Contenders([b"web-1"] * 2, [])
    assert election.contenders() == Contenders([b"ada"], [])
