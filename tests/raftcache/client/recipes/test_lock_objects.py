"""Locks as one object: its timeout, its release without an argument, and who else wants it."""

import asyncio
import os
import threading
from typing import Any

import pytest

from raftcache.client import Client, RequestError, Timeout, recipes
from raftcache.client.recipes import AsyncLock, Contenders, Held, Lock, Semaphore
from tests.support.clients import BOTH_CLIENTS, Face, connected, playing
from tests.support.fake_node import Request, refusal
from tests.support.fake_store import FakeStore

from .test_locks import Block, recipe

NAMES = pytest.mark.parametrize("name", ["Lock", "Semaphore", "Election"])


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def make(kind: str, name: str, client: Face, **options: Any) -> Any:
    places = [1] if name == "Semaphore" else []
    return recipe(kind, name)(client.inner, "l", *places, **options)


@BOTH_CLIENTS
@NAMES
def test_a_block_waits_no_longer_than_its_timeout(kind: str, name: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        held = client.run(make(kind, name, client).acquire())
        made = make(kind, name, client, timeout=0.01)

        with (
            pytest.raises(Timeout, match=r"'l' was not acquired within 0\.01 s") as raised,
            Block(client, kind, made),
        ):
            raise AssertionError("it can't be entered")
        assert raised.value.applied == "no"
        assert set(store.values) == {held.fence.key}, "nobody waits for it any more"

        client.run(made.release(held))
        with Block(client, kind, made) as mine:
            assert not mine.lost


@BOTH_CLIENTS
@NAMES
def test_acquire_defaults_to_the_timeout_of_the_lock(
    kind: str, name: str, store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        made = make(kind, name, client, timeout=0)
        held = client.run(made.acquire())
        assert held is not None
        assert client.run(made.acquire()) is None
        assert client.run(made.acquire(timeout=0.01)) is None


@pytest.mark.parametrize("timeout", ["1", float("nan")])
def test_invalid_timeout_is_refused(timeout: Any) -> None:
    with (
        Client("tcp://127.0.0.1:1") as client,
        pytest.raises((TypeError, ValueError), match="timeout"),
    ):
        Lock(client, "l", timeout=timeout)


@BOTH_CLIENTS
def test_the_other_kind_of_client_is_refused(kind: str, store: FakeStore) -> None:
    other = "async" if kind == "sync" else "sync"
    with playing(store) as nodes, connected(kind, *nodes) as client:
        for name, options in (("Lock", {}), ("Semaphore", {"places": 2}), ("Election", {})):
            right = recipe(kind, name).__name__
            with pytest.raises(TypeError, match=f"needs an? .*Client, not .* use {right} for"):
                recipe(other, name)(client.inner, "l", **options)
        wrong, right = recipes.cached, recipes.async_cached
        if kind == "sync":
            wrong, right = right, wrong
        with pytest.raises(TypeError, match=f"use {right.__name__} for"):
            wrong(client.inner, ttl=1)


def test_a_name_is_a_string() -> None:
    with Client("tcp://127.0.0.1:1") as client, pytest.raises(TypeError, match="must be a str"):
        Lock(client, b"l")


@BOTH_CLIENTS
def test_reentering_a_lock_with_a_timeout_raises(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = make(kind, "Lock", client, timeout=100)

        async def nested() -> None:
            async with lock:
                with pytest.raises(RuntimeError, match="not reentrant"):
                    await lock.__aenter__()

        if kind == "async":
            client.run(nested())
            return
        with lock, pytest.raises(RuntimeError, match="not reentrant"):
            lock.__enter__()


@BOTH_CLIENTS
@NAMES
def test_release_needs_no_argument(kind: str, name: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        made = make(kind, name, client)
        for _ in range(2):
            held = client.run(made.acquire())
            client.run(made.release())
            assert held.lost
            assert store.values == {}
        with pytest.raises(RuntimeError, match="holds no place of 'l'"):
            client.run(made.release())


def test_last_acquired_permit_is_released_first(store: FakeStore) -> None:
    with playing(store) as nodes, Client([nodes[0].endpoint]) as client:
        places = Semaphore(client, "s", 2)
        first, second = places.acquire(), places.acquire()
        assert first is not None
        assert second is not None
        places.release()
        assert (first.lost, second.lost) == (False, True)
        places.release()
        assert first.lost


def test_a_thread_does_not_release_the_lock_of_another(store: FakeStore) -> None:
    """It may have waited in vain, and release in a ``finally`` all the same."""
    refused: list[BaseException] = []

    def in_vain(lock: Lock) -> None:
        assert lock.acquire(timeout=0) is None
        try:
            lock.release()
        except RuntimeError as error:
            refused.append(error)

    with playing(store) as nodes, Client([nodes[0].endpoint]) as client:
        lock = Lock(client, "l")
        held = lock.acquire()
        assert held is not None
        thread = threading.Thread(target=in_vain, args=(lock,))
        thread.start()
        thread.join()
        assert not held.lost
        assert len(refused) == 1


def test_a_lock_that_wait_for_acquired_can_be_released(store: FakeStore) -> None:
    """``wait_for`` runs it in a task of its own, in some versions of Python."""
    with playing(store) as nodes, connected("async", *nodes) as client:
        lock = AsyncLock(client.inner, "l")

        async def main() -> None:
            await asyncio.create_task(lock.acquire())  # type: ignore[arg-type]
            await lock.release()

        client.run(main())
    assert store.values == {}


@BOTH_CLIENTS
def test_a_release_in_the_block_that_fails_leaves_the_block_in_order(
    kind: str, store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = make(kind, "Lock", client)
        store.refuse = lambda request: refusal("bad_request") if _deletes(request) else None
        with pytest.raises(RequestError, match="bad_request"), Block(client, kind, lock):
            client.run(lock.release())
        store.refuse = lambda _request: None
        client.until(lambda: store.values == {})


def _deletes(request: Request) -> bool:
    return any(op["op"] == "delete" for op in request.get("ops", ()))


@BOTH_CLIENTS
def test_a_lock_shows_who_holds_it_and_who_waits(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = make(kind, "Lock", client)
        assert client.run(lock.contenders()) == Contenders([], [])
        client.run(lock.acquire())
        mine = f"{os.uname().nodename}:{os.getpid()}".encode()
        assert client.run(lock.contenders()) == Contenders([mine], [])

        waiting = wait_in_thread(nodes[0].endpoint, "web-2")
        client.until(lambda: len(store.values) == 2)
        assert client.run(lock.contenders()) == Contenders([mine], [b"web-2"])
        client.run(lock.release())
        waiting.join()


def wait_in_thread(endpoint: str, identifier: str) -> threading.Thread:
    def wait() -> None:
        with Client(endpoint) as client, Lock(client, "l", identifier=identifier) as held:
            assert isinstance(held, Held)

    thread = threading.Thread(target=wait)
    thread.start()
    return thread


@BOTH_CLIENTS
def test_a_semaphore_has_several_holders_and_an_election_candidates(
    kind: str, store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        places = recipe(kind, "Semaphore")(client.inner, "s", 2, identifier="web-1")
        election = recipe(kind, "Election")(client.inner, "e", "ada")
        for made in (places, places, election):
            assert client.run(made.acquire()) is not None
        assert client.run(places.contenders()) == Contenders([b"web-1"] * 2, [])
        assert client.run(election.contenders()) == Contenders([b"ada"], [])
