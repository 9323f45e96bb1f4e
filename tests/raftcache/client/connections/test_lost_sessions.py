"""Lost sessions are reported to listeners and replaced."""

import asyncio
import time

import pytest

from raftcache.client import State, Unreachable
from raftcache.client.requests.listeners import SessionChanges
from raftcache.client.requests.sessions import Session
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, Request
from tests.support.memory_node import serving

PATIENCE_S = 60.0


@pytest.fixture
def variant():
    return "plain"


def test_each_state_change_and_session_loss_is_reported_once():
    changes = SessionChanges()
    first, second, third = (Session(number, 1, 0) for number in (7, 8, 9))

    assert changes.of(first, State.CONNECTED) == [State.CONNECTED]
    assert changes.of(first, State.CONNECTED) == []
    assert changes.of(first, State.SUSPENDED) == [State.SUSPENDED]
    assert changes.of(first, State.LOST) == [State.LOST]
    assert changes.of(first, State.LOST) == []
    assert changes.of(second, State.LOST) == [State.LOST]
    assert changes.of(third, State.CONNECTED) == [State.CONNECTED]
    assert changes.of(first, State.CONNECTED) == [State.LOST, State.CONNECTED]


def test_listeners_are_notified_of_every_session_loss(connect, store):
    seen = []
    client = connect(timeout=PATIENCE_S)
    client.add_listener(seen.append)
    client.set("k", "v")
    for count in range(1, 4):
        client.until(lambda count=count: len(seen) == 2 * count - 1)
        store.expire(store.sessions[0])
        client.set("k", "v")
    client.until(lambda: len(seen) == 7)
    assert seen == [State.CONNECTED, *[State.LOST, State.CONNECTED] * 3]


def test_a_listener_may_bind_a_key_again_after_every_loss(connect, kind, store):
    store.follows_real_time = False
    client = connect(timeout=60.0, session_ttl=0.45)
    tasks = []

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
        session = store.bound[b"me"]
        store.expire(session)
        client.until(lambda session=session: store.bound.get(b"me", session) != session)


def test_a_listener_that_the_cluster_could_not_serve_is_called_again(store):
    calls = []

    def register(state):
        if state is State.LOST:
            calls.append(state)
            if len(calls) < 3:
                raise Unreachable("no node answers")

    with serving(store) as nodes, connected("sync", *nodes, timeout=60.0) as client:
        client.add_listener(register)
        client.set("k", "v")
        store.expire(store.sessions[0])
        client.set("k", "v")
        client.until(lambda: len(calls) == 3)


def test_a_session_that_may_have_ended_before_its_reply_came_is_replaced(kind, store):
    ttl_s = 0.4

    def stall(_node: FakeNode, request: Request) -> bool:
        if request["op"] == "session_open" and store.ops().count("session_open") == 1:
            time.sleep(ttl_s)
        return False

    store.trouble = stall
    with serving(store) as nodes:
        with connected(kind, *nodes, timeout=PATIENCE_S, session_ttl=ttl_s) as client:
            client.set("k", "v", bind=True)
        [written] = [request for request in store.requests if request["op"] == "set"][-1:]
        assert written["session"] != 7


@pytest.mark.slow
def test_a_lease_is_counted_from_when_its_renewal_was_sent(connect, store):
    """The lease must not end later for the client than for the cluster."""
    received_ms = []

    def note(request: Request) -> None:
        if request["op"] == "session_keepalive":
            received_ms.append(time.monotonic() * 1_000)

    store.refuse = note
    store.trouble = lambda _node, _request: len(received_ms) > 1  # only the first is answered
    client = connect(session_ttl=3.0)
    session = client.run(client.inner.session())
    opened_ms = session.renewed_ms
    client.until(lambda: session.renewed_ms != opened_ms)

    assert opened_ms < session.renewed_ms <= received_ms[0]
    store.trouble = lambda _node, _request: False
