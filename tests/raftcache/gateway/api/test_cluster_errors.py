"""Errors of the cluster: 503 means that nothing was done, and 504 that the outcome is unknown."""

import asyncio
import json
import threading
from unittest.mock import AsyncMock, Mock

import pytest

from raftcache.gateway.api import status_routes
from tests.support.fake_node import FakeNode, found, leader_at, refusal
from tests.support.gateway import Running, patiently
from tests.support.node_scripts import always, die, never
from tests.support.nowhere import NOWHERE
from tests.support.waiting import wait_until

KEY = "/api/v1/key/k"


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "DELETE"])
@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("no_leader", 503),
        ("overloaded", 503),
        ("no_space", 507),
        ("over_quota", 507),
        ("too_large", 413),
        ("forbidden", 502),
        ("from_the_future", 502),
    ],
)
def test_definite_error_is_never_504(method, code, status):
    script = always(refusal(code) | leader_at(None))

    @patiently
    def check(timeout_ms):
        with FakeNode(script) as node, Running([node.endpoint], timeout_ms=timeout_ms) as running:
            answer = running.ask(method, KEY, b"v" if method == "PUT" else None)

        assert answer.status == status
        assert ("retry-after" in answer.headers) == (status == 503)


@pytest.mark.parametrize("script", [never, die, always(refusal("timeout", "unknown"))])
def test_a_write_whose_outcome_is_unknown_is_504_and_sent_once(script):

    @patiently
    def check(timeout_ms):
        for method, body in (("PUT", b"v"), ("POST", None), ("DELETE", None)):
            target = f"{KEY}/value/v" if method == "POST" else KEY
            with (
                FakeNode(script) as node,
                Running([node.endpoint], timeout_ms=timeout_ms) as running,
            ):
                answer = running.ask(method, target, body)

            assert len(node.requests) <= 1
            assert answer.status == 504
            assert answer.error[1] == "Gateway Timeout"
            assert "retry-after" not in answer.headers
            assert len(node.requests) == 1


def test_a_conditional_write_whose_outcome_is_unknown_is_504_and_sent_once():
    def script(_node, request):
        return found(b"v") if request["op"] == "get" else None

    @patiently
    def check(timeout_ms):
        with FakeNode(script) as node, Running([node.endpoint], timeout_ms=timeout_ms) as running:
            answer = running.ask("PUT", KEY, b"w", If_Match="*")

        assert answer.status == 504
        assert [request["op"] for request in node.requests] == ["get", "set"]


@pytest.mark.parametrize("script", [never, always(refusal("timeout", "unknown"))])
def test_a_read_without_an_answer_is_503(script):
    with FakeNode(script) as node, Running([node.endpoint], timeout_ms=100) as running:
        answer = running.ask("GET", KEY)
        conditional = running.ask("PUT", KEY, b"v", If_Match="*")

    assert (answer.status, answer.headers["retry-after"]) == (503, "1")
    assert conditional.status == 503, "only the read before the write was made"
    assert {request["op"] for request in node.requests} == {"get"}


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_unreachable_cluster_is_503(method):
    with Running([f"tcp://{NOWHERE}"], timeout_ms=100) as running:
        answer = running.ask(method, KEY, b"v" if method == "PUT" else None)

    assert (answer.status, answer.headers["retry-after"]) == (503, "1")


def test_a_failover_within_the_time_is_not_noticed():
    answers = iter([refusal("no_leader"), refusal("not_leader"), {"mod_rev": 3, "created": True}])
    with FakeNode(lambda *_: next(answers)) as node, Running([node.endpoint]) as running:
        answer = running.ask("PUT", KEY, b"v")

    assert (answer.status, answer.headers["etag"]) == (201, '"3"')


def test_a_read_is_linearizable_whichever_node_is_asked(running, node):
    running.ask("GET", KEY)
    running.ask("GET", "/readyz")
    assert [request.get("read") for request in node.requests] == [None, None]


# Health


def test_healthz_is_local_and_readyz_asks_the_cluster():
    script = always(refusal("no_leader") | leader_at(None))
    with FakeNode(script) as node, Running([node.endpoint], ready_timeout_ms=50) as running:
        assert running.ask("GET", "/healthz").body == b"ok\n"
        assert node.requests == []
        answer = running.ask("GET", "/readyz")
        assert (answer.status, answer.headers["retry-after"]) == (503, "1")


def test_readiness_reveals_no_address_and_no_message_of_a_node():
    script = always(refusal("no_leader") | leader_at(None) | {"message": "n7 knows no leader"})
    with FakeNode(script) as node, Running([node.endpoint], ready_timeout_ms=50) as running:
        message, _ = running.ask("GET", "/readyz").error

    assert message == "the cluster does not serve requests: /api/v1/cluster shows its nodes"


def test_concurrent_probes_share_one_read():
    client = AsyncMock()
    context = Mock(client=client, ready_read=None, is_stopping=False)

    async def probe_twice():
        for _ in range(2):
            answers = await asyncio.gather(
                *(status_routes.ready(context, None) for _ in range(100))
            )
            assert {answer.status for answer in answers} == {200}

    asyncio.run(probe_twice())

    assert client.get_record.await_count == 2


def test_cluster_view_marks_nodes_that_do_not_answer():
    follows, leads = ({"role": role, "term": 4, "commit": 9} for role in ("follower", "leader"))

    @patiently
    def check(timeout_ms):
        with (
            FakeNode(always(follows)) as first,
            FakeNode(always(leads)) as second,
            Running(
                [first.endpoint, second.endpoint, f"tcp://{NOWHERE}"], ready_timeout_ms=timeout_ms
            ) as running,
        ):
            answer = running.ask("GET", "/api/v1/cluster")

        view = json.loads(answer.body)
        assert answer.status == 200
        assert [node["answers"] for node in view["nodes"]] == [True, True, False]
        assert view["nodes"][2]["message"]
        assert (view["cluster"], view["leader"], view["term"]) == ("test", "n2", 4)


# Stopping


@pytest.fixture
def slow():
    """Return a node that answers once the event is set, and the event."""
    may_answer = threading.Event()

    def script(_node, _request):
        may_answer.wait()
        return {"mod_rev": 1, "created": True}

    with FakeNode(script) as node:
        yield node, may_answer
        may_answer.set()


def test_shutdown_lets_in_flight_requests_finish(slow):
    node, may_answer = slow
    with (
        Running([node.endpoint], stop_ms=30_000) as running,
        running.connect() as wire,
        running.connect() as idle,
    ):
        assert idle.ask("GET", "/healthz").status == 200
        wire.send(wire.head("PUT", KEY, b"v") + b"v")
        wait_until(lambda: node.requests)
        running.begin_stop()
        assert idle.is_closed()
        may_answer.set()
        assert wire.read().status == 201
        running.stop()


def test_shutdown_completes_a_request_whose_body_is_under_way():
    with (
        FakeNode(lambda *_: {"mod_rev": 1, "created": True}) as node,
        Running([node.endpoint], stop_ms=30_000) as running,
        running.connect() as wire,
        running.connect() as idle,
    ):
        wire.send(wire.head("PUT", KEY, b"value") + b"va")
        assert idle.ask("GET", "/healthz").status == 200
        running.begin_stop()
        assert idle.is_closed()
        wire.send(b"lue")
        assert wire.read().status == 201
        assert wire.is_closed()
        running.stop()


def test_shutdown_drops_a_client_that_does_not_send_its_body():
    with Running([NOWHERE], stop_ms=50, timeout_ms=50) as running, running.connect() as wire:
        wire.send(wire.head("PUT", KEY, b"value") + b"va")
        assert running.ask("GET", "/healthz").status == 200
        running.stop()
        assert wire.is_closed()


def test_shutdown_answers_a_request_that_the_cluster_does_not_answer(slow):
    node, _ = slow
    with (
        Running([node.endpoint], stop_ms=100, timeout_ms=500) as running,
        running.connect() as wire,
    ):
        wire.send(wire.head("PUT", KEY, b"v") + b"v")
        wait_until(lambda: node.requests)
        running.stop()
        assert wire.read().status == 504
        assert wire.is_closed()
