"""A blocking client that another thread or a signal handler closes during a call."""

import threading

import pytest

from raftcache.client import Client, OutcomeUnknown
from tests.support.fake_node import FakeNode, Fields, Request, found
from tests.support.memory_node import serving

from .signals import on_signal


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda client: client.get("k", timeout=60), ValueError),
        (lambda client: client.set("k", "v", timeout=60), OutcomeUnknown),
    ],
)
@pytest.mark.parametrize("session", ["a session", None])
def test_in_flight_call_ends_when_another_thread_closes_the_client(call, error, session, store):
    asked = threading.Event()

    def stall(_node: FakeNode, request: Request) -> bool:
        if request["op"] not in ("get", "set"):
            return False
        asked.set()
        return True

    store.trouble = stall
    with serving(store) as nodes:
        client = Client([nodes[0].endpoint], exactly_once=session is not None)
        if session is not None:
            client.session(timeout=30)

        def close() -> None:
            asked.wait()
            client.close()

        thread = threading.Thread(target=close)
        thread.start()
        with pytest.raises(error, match="closed"):
            call(client)
        thread.join()
        with pytest.raises(ValueError, match="closed"):
            call(client)

    assert ("session_close" in store.ops()) is (session is not None)


def test_a_client_that_finds_no_node_ends_when_it_is_closed(dead_endpoint):
    client = Client(dead_endpoint)
    timer = threading.Timer(0.05, client.close)
    timer.start()
    with pytest.raises(ValueError, match="closed"):
        client.get("k", timeout=60)
    timer.join()


def test_a_signal_handler_may_close_the_client_that_works(store):
    """Programs do that on SIGTERM."""
    with serving(store) as nodes, Client([nodes[0].endpoint]) as client:
        client.session(timeout=30)
        with on_signal(client.close) as send:
            store.trouble = lambda _node, request: request["op"] == "get" and not send()
            with pytest.raises(ValueError, match="closed"):
                client.get("k", timeout=60)
        assert "session_close" in store.ops()


def test_a_signal_handler_may_close_the_watch_that_waits(store):
    with serving(store) as nodes, Client([nodes[0].endpoint]) as client:
        watch = client.watch("k", from_rev=1)
        with on_signal(watch.close) as send:
            store.trouble = lambda _node, request: request["op"] == "watch" and not send()
            assert list(watch) == []
        assert repr(watch).endswith(": closed>")


def test_a_signal_handler_may_use_the_client_that_works():
    seen = []

    def answer(_node: FakeNode, request: Request) -> Fields:
        send()
        return found(request["key"])

    with (
        on_signal(lambda: seen.append(client.get("other", timeout=60))) as send,
        FakeNode(answer) as node,
        Client([node.endpoint]) as client,
    ):
        assert client.get("k", timeout=60) == b"k"
        assert client.get("k", timeout=60) == b"k"

    assert seen == [b"other"]
