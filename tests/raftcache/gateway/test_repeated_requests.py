"""State that could leak between requests: on one connection, after errors, and with new nodes."""

import asyncio
import threading
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from raftcache.client import Conflict
from raftcache.gateway import main
from raftcache.gateway.api import cluster_command
from raftcache.gateway.api import key_routes as keys_module
from raftcache.gateway.api.cluster_command import ClusterCommand
from raftcache.gateway.http.preconditions import parse_conditions
from raftcache.gateway.http.responses import HttpError
from raftcache.gateway.settings import NodeAddress, Settings
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store, gateway_with_store, patiently
from tests.support.waiting import wait_until

from .fake_command import BEARER, command_calls, routes

KEY = "/api/v1/key/"


def wait_for_gateway(gateway):
    """Return once the gateway has read what was sent before. It reads connections in turn."""
    for _ in range(2):
        gateway.ask("GET", "/healthz")


# One connection


def test_headers_of_one_request_do_not_affect_the_next(gateway):
    """Each pair differs in one header, and the second must be answered as if it came first."""
    gateway.ask("PUT", f"{KEY}left", b"v")
    tag = gateway.ask("GET", f"{KEY}left").headers["etag"]
    loaded = {"Accept": "text/plain", "If-None-Match": tag, "X": "y" * 10_000}
    with gateway.connect() as wire:
        for _ in range(2):
            assert wire.ask("GET", f"{KEY}left", **loaded).status == 304
            plain = wire.ask("GET", f"{KEY}left")
            assert (plain.status, plain.body) == (200, b"v")
            assert wire.ask("PUT", f"{KEY}left", b"w", If_None_Match="*").status == 412
            assert wire.ask("HEAD", f"{KEY}left").body == b""
            assert wire.ask("GET", f"{KEY}left").body == b"v"


def test_a_refused_request_does_not_affect_the_next(gateway):
    """The gateway must skip the unread body of each."""
    with gateway.connect() as wire:
        for method, target, status in (
            ("PUT", "/nothing", 404),
            ("POST", f"{KEY}a", 405),
            ("PUT", f"{KEY}a?x", 400),
            ("GET", f"{KEY}missing", 400),
            ("PUT", KEY + "k" * 2305, 414),
        ):
            body = b"GET /healthz HTTP/1.1\r\n\r\n"
            assert wire.ask(method, target, body).status == status
            assert wire.ask("PUT", f"{KEY}spoiled", b"%d" % status).status in {201, 204}
            assert wire.ask("GET", f"{KEY}spoiled").body == b"%d" % status


@pytest.mark.parametrize("size", [1, 7, 64])
def test_requests_may_arrive_in_any_pieces(gateway, size):
    with gateway.connect() as wire:
        data = b"".join(
            wire.head("PUT", f"{KEY}pieces", value) + value + wire.head("GET", f"{KEY}pieces")
            for value in (b"first", b"", b"third")
        )
        for start in range(0, len(data), size):
            wire.send(data[start : start + size])
        answers = [wire.read() for _ in range(6)]

    assert [answer.body for answer in answers[1::2]] == [b"first", b"", b"third"]


def test_requests_after_connection_close_are_not_executed(gateway):
    gateway.ask("PUT", f"{KEY}last", b"v")
    with gateway.connect() as wire:
        last = wire.head("GET", f"{KEY}last", Connection="close")
        wire.send(wire.head("GET", f"{KEY}last") + last)
        wait_for_gateway(gateway)
        wire.send(wire.head("DELETE", f"{KEY}last"))
        assert [wire.read().body, wire.read().body] == [b"v", b"v"]
        assert wire.is_closed()
    assert gateway.ask("GET", f"{KEY}last").status == 200


def test_malformed_pipelined_request_gets_400_after_the_earlier_response(gateway):
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", f"{KEY}before", b"v") + b"v")
        wait_for_gateway(gateway)
        wire.send(b"nonsense\r\n\r\n")
        assert wire.read().status in {201, 204}
        assert wire.read().status == 400
        assert wire.is_closed()


def test_second_request_head_times_out_like_the_first():
    @patiently
    def check(timeout_ms):
        with gateway_with_store(header_timeout_ms=timeout_ms) as running, running.connect() as wire:
            for _ in range(2):  # Only a head that arrives in pieces starts the timer.
                head = wire.head("GET", "/healthz")
                wire.send(head[:5])
                wait_for_gateway(running)
                wire.send(head[5:])
                assert wire.read().status == 200
            wire.send(b"GET /")
            assert wire.read().status == 408
            assert wire.is_closed()


def test_timely_request_head_does_not_time_out_later():

    @patiently
    def check(timeout_ms):
        with (
            gateway_with_store(header_timeout_ms=timeout_ms) as running,
            running.connect() as wire,
            running.connect() as later,
        ):
            head = wire.head("GET", "/healthz")
            wire.send(head[:5])
            wait_for_gateway(running)
            wire.send(head[5:])
            assert wire.read().status == 200
            later.send(b"G")
            assert later.read().status == 408  # The first timer would have expired too.
            assert wire.ask("GET", "/healthz").status == 200


def test_a_body_has_more_time_than_a_head():
    @patiently
    def check(timeout_ms):
        with (
            gateway_with_store(header_timeout_ms=timeout_ms) as running,
            running.connect() as wire,
            running.connect() as later,
        ):
            wire.send(wire.head("PUT", f"{KEY}slow", b"ab") + b"a")
            wait_for_gateway(running)
            later.send(b"G")
            assert later.read().status == 408  # The same time has passed for the body.
            wire.send(b"b")
            assert wire.read().status == 201


def test_a_body_that_breaks_while_an_earlier_request_is_answered_is_400():
    """The later request waits in the queue, where nobody reads its body yet."""
    may_answer = threading.Event()

    def hold(request):
        if request["op"] == "get":
            may_answer.wait()

    with (
        FakeNode(Store(hold)) as node,
        Running([node.endpoint], timeout_ms=60_000, body_timeout_ms=600_000) as running,
        running.connect() as wire,
    ):
        try:
            wire.send(wire.head("GET", f"{KEY}a"))
            wire.send(wire.head("PUT", f"{KEY}b", Transfer_Encoding="chunked"))
            wait_for_gateway(running)
            wire.send(b"zz\r\n")
            wait_for_gateway(running)
        finally:
            may_answer.set()
        assert [wire.read().status, wire.read().status] == [404, 400]
        assert wire.is_closed()


def test_an_error_in_the_gateway_is_answered_after_a_100_too(gateway, monkeypatch):
    async def broken(*_):
        raise ZeroDivisionError

    monkeypatch.setattr(keys_module, "_change", broken)
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", f"{KEY}a", b"v", Expect="100-continue"))
        assert wire.read().status == 100
        wire.send(b"v")
        answer = wire.read()
        assert answer.status == 500
        assert "may have taken effect" in answer.error[0]


# Connections


def test_a_connection_that_ended_makes_room_for_another():
    with gateway_with_store(connections=1) as running:
        for _ in range(3):
            wait_until(lambda: running.ask("GET", "/healthz").status == 200)


# Writes


def test_every_write_has_the_time_to_live_of_its_own_request():
    store = Store()
    with FakeNode(store) as node, Running([node.endpoint]) as running:
        tag = running.ask("PUT", f"{KEY}a?ttl=5s", b"v", If_None_Match="*").headers["etag"]
        tag = running.ask("PUT", f"{KEY}a?ttl=6s", b"v", If_Match=tag).headers["etag"]
        tag = running.ask("POST", f"{KEY}a/value/v?ttl=7s", If_Match=tag).headers["etag"]
        assert running.ask("PUT", f"{KEY}a", b"v", If_Match=tag).status == 204
        assert running.ask("PUT", f"{KEY}a?ttl=8s", b"v", If_Match="*").status == 204
    writes = [request for request in node.requests if request["op"] == "set"]
    assert [write.get("ttl_ms") for write in writes] == [5_000, 6_000, 7_000, None, 8_000]


def test_a_key_is_new_again_after_it_was_deleted(gateway):
    tags = []
    for _ in range(3):
        created = gateway.ask("PUT", f"{KEY}again", b"v", If_None_Match="*")
        assert created.status == 201
        tags.append(created.headers["etag"])
        assert gateway.ask("PUT", f"{KEY}again", b"w").status == 204
        assert gateway.ask("DELETE", f"{KEY}again").status == 200
        assert gateway.ask("DELETE", f"{KEY}again").status == 404
        assert gateway.ask("PUT", f"{KEY}again", b"w", If_Match=tags[0]).status == 412
    assert len(set(tags)) == 3


def test_all_attempts_of_a_conditional_write_share_its_time(
    monkeypatch,
):
    """Each attempt takes two of the five seconds, and ends with a conflict."""
    now = 100.0
    given = []

    class Client:
        async def write(self, *_, timeout, **__):
            nonlocal now
            given.append(timeout)
            now += 2
            raise Conflict("changed", mod_rev=int(now))

        async def get_record(self, *_, **__):
            return msgspec.defstruct("Record", [("mod_rev", int, 1)])()

    monkeypatch.setattr(keys_module.time, "monotonic", lambda: now)
    call = Mock(parameter=lambda _: b"k", body=AsyncMock(return_value=b"v"))
    call.conditions.return_value = parse_conditions(["*"], [])
    requested = keys_module.put(Mock(client=Client(), settings=Mock(timeout_ms=5_000)), call)
    with pytest.raises(HttpError) as caught:
        requested.send(None)

    assert given == [5, 3, 1]
    assert caught.value.status == 503


# Nodes


def test_in_flight_request_completes_when_the_nodes_change():
    may_answer = threading.Event()

    def hold(_):
        may_answer.wait()

    store = Store(hold)
    with (
        FakeNode(store) as first,
        FakeNode(Store()) as second,
        Running([first.endpoint], timeout_ms=60_000) as running,
        running.connect() as wire,
    ):
        try:
            wire.send(wire.head("PUT", f"{KEY}a", b"v") + b"v")
            wait_until(lambda: first.requests)
            running.use_nodes([second.endpoint])
            assert running.ask("GET", f"{KEY}a").status == 404
        finally:
            may_answer.set()
        assert wire.read().status == 201


def test_the_nodes_may_change_back_to_the_first_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(main, "CHECK_SECONDS", 0)
    path = tmp_path / "gateway.json"
    one, two = [NodeAddress("n1", "tcp://127.0.0.1:1")], [NodeAddress("n2", "tcp://127.0.0.1:2")]
    settings = Settings(format=1, cluster="c", host="127.0.0.1", port=0, nodes=one)
    texts = [
        msgspec.json.encode(msgspec.structs.replace(settings, nodes=nodes))
        for nodes in (one, two, two, one, [*one, *two])
    ] + [b"{"]  # half written: the nodes stay
    used = []

    class Gateway:
        context = Mock(nodes=one)

        def use_nodes(self, nodes):
            self.context.nodes = nodes
            used.append(nodes)

    def write_next():
        if not texts:
            raise SystemExit
        path.write_bytes(texts.pop(0))

    with pytest.raises(SystemExit):
        asyncio.run(
            main._follow_file(Gateway(), main.SettingsFile(path, settings), Mock(check=write_next))
        )

    assert used == [two, one, [*one, *two]]


def test_membership_change_continues_after_its_request_times_out(tmp_path, monkeypatch):
    """Ending the command half-way would leave a change of the membership unfinished."""
    ended = []
    perform = ClusterCommand._perform

    async def observed(command, *arguments):
        ended.append(await perform(command, *arguments))
        return ended[-1]

    monkeypatch.setattr(ClusterCommand, "_perform", observed)
    monkeypatch.setattr(cluster_command, "SECONDS_MAX", 0.0)
    with gateway_with_store(node_routes=routes(tmp_path)) as running:
        assert running.ask("DELETE", "/api/v1/node/n2", **BEARER).status == 504
        wait_until(lambda: ended)
    assert [code for code, _ in ended] == [0]
    assert command_calls(tmp_path) == [["--json", "remove", "--by-name", "n2"]]
