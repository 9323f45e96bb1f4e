"""Sessions that are lost, more than once: who is told, and what replaces them."""

import asyncio
import time
from typing import Any

import pytest

from raftcache.client import State, Unreachable
from raftcache.client.requests.listeners import StateChanges
from raftcache.client.requests.sessions import Session
from tests.support.clients import BOTH_CLIENTS, connected, playing
from tests.support.fake_node import FakeNode, Request
from tests.support.fake_store import FakeStore

pytestmark = pytest.mark.slow

PATIENCE_S = 60.0


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def test_each_state_change_and_session_loss_is_reported_once() -> None:
    news = StateChanges()
    first, second, third = (Session(number, 1, 0) for number in (7, 8, 9))

    assert news.of(first, State.CONNECTED) == [State.CONNECTED]
    assert news.of(first, State.CONNECTED) == []
    assert news.of(first, State.SUSPENDED) == [State.SUSPENDED]
    assert news.of(first, State.LOST) == [State.LOST]
    assert news.of(first, State.LOST) == []
    assert news.of(second, State.LOST) == [State.LOST], "it was lost before it was looked at"
    assert news.of(third, State.CONNECTED) == [State.CONNECTED]
    assert news.of(first, State.CONNECTED) == [State.LOST, State.CONNECTED], "lost unseen"


@BOTH_CLIENTS
def test_listeners_are_notified_of_every_session_loss(kind: str, store: FakeStore) -> None:
    told: list[State] = []
    with playing(store) as nodes, connected(kind, *nodes, timeout=PATIENCE_S) as client:
        client.add_listener(told.append)
        client.set("k", "v")
        for count in range(1, 4):
            client.until(lambda count=count: len(told) == 2 * count - 1)
            with store.lock:
                store.expire(next(iter(store.sessions)))
            client.set("k", "v")
        client.until(lambda: len(told) == 7)
    assert told == [State.CONNECTED, *[State.LOST, State.CONNECTED] * 3]


@BOTH_CLIENTS
def test_a_listener_may_bind_a_key_again_after_every_loss(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes, timeout=60.0, session_ttl=1.5) as client:
        tasks: list[Any] = []

        def register(state: State) -> None:
            if state is not State.LOST:
                return
            called = client.inner.set("me", "here", bind=True)
            if kind == "async":
                tasks.append(asyncio.ensure_future(called))

        client.set("me", "here", bind=True)
        client.add_listener(register)
        for _ in range(3):
            client.until(lambda: b"me" in store.values)
            with store.lock:
                session = store.bound[b"me"]
                store.expire(session)
            client.until(lambda session=session: store.bound.get(b"me", session) != session)


def test_a_listener_that_the_cluster_could_not_serve_is_called_again(store):
    """The session was lost because the cluster was out of reach, and it still is."""
    calls = []

    def register(state):
        if state is State.LOST:
            calls.append(state)
            if len(calls) < 3:
                raise Unreachable("no node answers")

    with playing(store) as nodes, connected("sync", *nodes, timeout=60.0) as client:
        client.add_listener(register)
        client.set("k", "v")
        with store.lock:
            store.expire(next(iter(store.sessions)))
        client.set("k", "v")
        client.until(lambda: len(calls) == 3)


@BOTH_CLIENTS
def test_a_session_that_may_have_ended_before_its_reply_came_is_replaced(
    kind: str, store: FakeStore
) -> None:
    """As when all nodes were stopped: what is bound to it would go at once, and nobody be told."""
    ttl_s = 1.0

    def stand_still(_node: FakeNode, request: Request) -> bool:
        if request["op"] == "session_open" and store.ops().count("session_open") == 1:
            time.sleep(ttl_s)
        return False

    store.trouble = stand_still
    with playing(store) as nodes:
        with connected(kind, *nodes, timeout=PATIENCE_S, session_ttl=ttl_s) as client:
            client.set("k", "v", bind=True)
        [written] = [request for request in store.requests if request["op"] == "set"][-1:]
        assert written["session"] != 7


@BOTH_CLIENTS
def test_a_lease_is_counted_from_when_its_renewal_was_sent(kind: str, store: FakeStore) -> None:
    """The cluster counts from when it got the renewal: here the lease must not end later."""
    received_ms: list[float] = []

    def note(request: Request) -> None:
        if request["op"] == "session_keepalive":
            received_ms.append(time.monotonic() * 1_000)

    store.refuse = note
    store.trouble = lambda _node, _request: len(received_ms) > 1  # only the first is answered
    with playing(store) as nodes, connected(kind, *nodes, session_ttl=6.0) as client:
        session = client.run(client.inner.session())
        opened_ms = session.renewed_ms
        client.until(lambda: session.renewed_ms != opened_ms)

        assert opened_ms < session.renewed_ms <= received_ms[0]
        store.trouble = lambda _node, _request: False
