"""Locks, semaphores and elections of both clients, over real sockets."""

from collections.abc import Callable
from typing import Any

import pytest

from raftcache.client import RequestError, recipes
from raftcache.client.recipes import Held, LeaseLost, lease_queue
from tests.support.clients import BOTH_CLIENTS, Face, connected, playing
from tests.support.fake_node import Request
from tests.support.fake_store import FakeStore

pytestmark = pytest.mark.slow


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def recipe(kind: str, name: str) -> Any:
    return getattr(recipes, name if kind == "sync" else f"Async{name}")


class Block:
    """A recipe's ``with`` block, whichever it is."""

    def __init__(self, client: Face, kind: str, made: Any) -> None:
        self._client = client
        self._made = made
        self._names = ("__enter__", "__exit__") if kind == "sync" else ("__aenter__", "__aexit__")

    def __enter__(self) -> Held:
        """Enter it."""
        held = self._client.run(getattr(self._made, self._names[0])())
        assert isinstance(held, Held)
        return held

    def __exit__(self, *error: object) -> None:
        """Leave it."""
        self._client.run(getattr(self._made, self._names[1])(*error))


@BOTH_CLIENTS
def test_a_block_holds_a_lock(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = recipe(kind, "Lock")(client.inner, "l")
        with Block(client, kind, lock) as held:
            assert store.values.keys() == {held.fence.key}
            assert not held.at_risk
            assert 0 < held.remaining <= 15
            held.check()
            assert client.run(lock.acquire(timeout=0)) is None
        assert store.values == {}


@BOTH_CLIENTS
def test_semaphore_admits_only_its_number_of_holders(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        places = recipe(kind, "Semaphore")(client.inner, "s", 2)
        first, second, third = (client.run(places.acquire(timeout=0)) for _ in range(3))
        assert third is None
        client.run(places.release(first))
        assert client.run(places.acquire(timeout=0)) is not None
        client.run(places.release(second))


@BOTH_CLIENTS
def test_election_returns_the_label_of_the_leader(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        election = recipe(kind, "Election")(client.inner, "e", "ada")
        assert client.run(election.leader()) is None
        with Block(client, kind, election):
            assert client.run(election.leader()) == b"ada"


@BOTH_CLIENTS
def test_on_risk_is_called_when_keepalives_go_unanswered(kind: str, store: FakeStore) -> None:
    told: list[Held] = []
    with playing(store) as nodes, connected(kind, *nodes, session_ttl=1.0) as client:
        store.keepalives_answered = False
        lock = recipe(kind, "Lock")(client.inner, "l", on_risk=told.append)
        held = client.run(lock.acquire())
        client.until(lambda: held.lost and bool(told))

        assert {id(one) for one in told} == {id(held)}
        assert held.remaining == 0
        with pytest.raises(LeaseLost, match="another may hold it"):
            held.check()
        store.keepalives_answered = True


@BOTH_CLIENTS
def test_unnoticed_lock_loss_raises_at_the_end_of_the_block(kind: str, store: FakeStore) -> None:
    """Its work must not be taken for done under the lock."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        block = Block(client, kind, recipe(kind, "Lock")(client.inner, "l"))
        held = block.__enter__()
        assert not held.at_risk
        held.session.ended = True

        with pytest.raises(LeaseLost, match="another may hold it"):
            block.__exit__(None, None, None)


def _checks(held: Held) -> bool:
    with pytest.raises(LeaseLost):
        held.check()
    return True


@BOTH_CLIENTS
@pytest.mark.parametrize(
    "look",
    [lambda held: held.at_risk, lambda held: held.lost, lambda held: not held.remaining, _checks],
)
def test_noticed_lock_loss_does_not_raise_at_the_end_of_the_block(
    kind: str, look: Callable[[Held], bool], store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        election = recipe(kind, "Election")(client.inner, "e")
        for _ in range(2):  # and the program stands for election again
            block = Block(client, kind, election)
            held = block.__enter__()
            held.session.ended = True
            store.expire(held.session.id)
            assert look(held)
            block.__exit__(None, None, None)


@BOTH_CLIENTS
def test_a_lock_is_acquired_after_the_cluster_has_ended_the_session(
    kind: str, store: FakeStore
) -> None:
    """The client learns of it from the answer to its request for a place."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = recipe(kind, "Lock")(client.inner, "l")
        for _ in range(3):
            client.set("k", "v")
            store.expire(next(reversed(store.sessions)))

            held = client.run(lock.acquire(timeout=1))

            assert held is not None
            assert held.fence.key in store.values
            client.run(lock.release())
            assert set(store.values) == {b"k"}


@BOTH_CLIENTS
def test_a_waiter_notices_that_the_cluster_was_replaced_by_an_empty_one(
    kind: str, store: FakeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No event tells it, as after `up --wipe`."""
    monkeypatch.setattr(lease_queue, "LOOK_S", 0.01)

    def wipe(request: Request) -> None:
        if request["op"] == "watch":
            store.values.clear()
            store.bound.clear()

    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = recipe(kind, "Lock")(client.inner, "l")
        client.run(lock.acquire())
        store.refuse = wipe

        held = client.run(lock.acquire())

        assert set(store.values) == {held.fence.key}


@BOTH_CLIENTS
def test_lock_loss_after_an_earlier_risk_still_raises(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        block = Block(client, kind, recipe(kind, "Lock")(client.inner, "l"))
        held = block.__enter__()
        session = held.session
        since_ms, session.renewed_ms = session.renewed_ms, session.renewed_ms - 12_000
        assert held.at_risk
        session.renewed_ms = since_ms
        assert not held.at_risk
        session.ended = True

        with pytest.raises(LeaseLost):
            block.__exit__(None, None, None)


@BOTH_CLIENTS
@pytest.mark.parametrize("name", ["Lock", "Semaphore", "Election"])
@pytest.mark.parametrize("timeout", [0, 0.01])
def test_acquire_times_out_even_if_no_node_answers(
    kind: str, name: str, timeout: float, store: FakeStore
) -> None:
    """Whatever the client allows for other calls; afterwards nothing is left in the queue."""
    with playing(store) as nodes, connected(kind, *nodes, timeout=100_000) as client:
        client.set("k", "v")
        made = recipe(kind, name)(client.inner, "l", *([1] if name == "Semaphore" else []))
        store.trouble = lambda _node, request: request["op"] != "session_keepalive"
        with pytest.raises(RequestError):
            client.run(made.acquire(timeout=timeout))
        store.trouble = lambda _node, _request: False
        client.until(lambda: set(store.values) == {b"k"})
        assert client.run(made.acquire(timeout=30)) is not None


@BOTH_CLIENTS
def test_entering_a_block_fails_within_the_client_timeout(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes, timeout=0.3) as client:
        store.trouble = lambda _node, _request: True
        with (
            pytest.raises(RequestError),
            Block(client, kind, recipe(kind, "Lock")(client.inner, "l")),
        ):
            raise AssertionError("it can't be entered")
        store.trouble = lambda _node, _request: False


@BOTH_CLIENTS
def test_an_error_of_the_block_is_not_hidden_by_a_lost_lock(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        lock = recipe(kind, "Lock")(client.inner, "l")
        block = Block(client, kind, lock)
        block.__enter__().session.ended = True

        block.__exit__(ZeroDivisionError, ZeroDivisionError(), None)


@BOTH_CLIENTS
def test_a_result_is_computed_once_and_kept(kind: str, store: FakeStore) -> None:
    calls: list[int] = []

    def slow(x: int) -> dict[str, int]:
        calls.append(x)
        if x < 0:
            raise ValueError("not that one")
        return {"x": x}

    async def slow_too(x: int) -> dict[str, int]:
        return slow(x)

    with playing(store) as nodes, connected(kind, *nodes) as client:
        decorate = recipes.cached if kind == "sync" else recipes.async_cached
        function = decorate(client.inner, ttl=60)(slow if kind == "sync" else slow_too)  # type: ignore[arg-type]

        assert [client.run(function(5)) for _ in range(3)] == [{"x": 5}] * 3
        assert calls == [5]
        for _ in range(2):
            with pytest.raises(ValueError, match="not that one"):
                client.run(function(-1))
        assert calls == [5, -1, -1]
        assert not [key for key in store.values if key.endswith(b"!")]
