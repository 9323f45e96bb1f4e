"""The limits for bodies, headers, time and connections."""

import errno
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.gateway.http import server
from raftcache.gateway.http.server import (
    HEADER_BYTES_MAX,
    HEADERS_MAX,
    TARGET_BYTES_MAX,
)
from tests.support.gateway import VALUE_BYTES, gateway_with_store, patiently
from tests.support.waiting import BOUND_S

KEY = "/api/v1/key/k"


@pytest.mark.slow
def test_a_body_that_is_announced_too_long_is_refused_before_it_is_sent(gateway):
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", KEY, Content_Length=str(100 * 1024 * 1024)))
        answer = wire.read()

        assert answer.status == 413
        assert str(VALUE_BYTES) in answer.error[0]
        assert "limits.value" in answer.error[0]
        assert wire.is_closed()


def test_oversized_request_with_expect_100_is_413(gateway):
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", KEY, Content_Length=str(2**40), Expect="100-continue"))
        assert wire.read().status == 413


def test_a_client_that_resets_its_connection_after_a_malformed_request_is_no_defect(
    gateway, monkeypatch, caplog
):
    """For example a ZeroMQ socket that was connected to this port."""

    def write_eof(_):
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")

    monkeypatch.setattr("asyncio.selector_events._SelectorSocketTransport.write_eof", write_eof)
    with gateway.connect() as wire:
        wire.send(b"\xff\0\0\0\0\0\0\0\1\x7f\r\n\r\n")
        assert wire.read().status == 400
        assert wire.is_closed()

    assert not caplog.records


def test_client_that_keeps_sending_an_oversized_body_gets_413(gateway):
    """Many clients send the whole body before they read."""
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", KEY, Content_Length=str(4 * VALUE_BYTES)))
        wire.send(b"x" * 4 * VALUE_BYTES)
        assert wire.read().status == 413


@pytest.mark.slow
def test_a_body_in_chunks_is_refused_as_soon_as_it_is_too_long(gateway):
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", KEY, Transfer_Encoding="chunked"))
        chunk = b"%x\r\n%s\r\n" % (VALUE_BYTES, b"x" * VALUE_BYTES)
        wire.send(chunk + chunk)
        assert wire.read().status == 413
        assert wire.is_closed()


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Content-Encoding": "gzip"}, 415),
        ({"Content-Range": "bytes 0-1/2"}, 400),
        ({"Expect": "miracles"}, 417),
    ],
)
def test_a_body_that_would_have_to_be_interpreted_is_refused(gateway, headers, status):
    assert gateway.ask("PUT", KEY, b"ab", **headers).status == status


PUT = b"PUT /api/v1/key/a HTTP/1.1\r\nHost: %b\r\n"
GET = b"GET /healthz HTTP/1.1\r\nHost: %b\r\n"


@pytest.mark.parametrize(
    "head",
    [
        PUT + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        PUT + b"Content-Length: -1\r\n\r\na",
        PUT + b"Content-Length: 99999999999999999999\r\n\r\na",
        PUT + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        PUT + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET /api/v1/key/a\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\n\r\n",
        GET + b"Host: %b\r\n\r\n",
        GET + b"X: a\r\n b\r\n\r\n",
        GET + b"X: a\0b\r\n\r\n",
        GET + b"no colon\r\n\r\n",
        b"GET /healthz HTTP/0.9\r\n\r\n",
        b"NONSENSE\r\n\r\n",
    ],
    ids=range(15),
)
def test_malformed_http_is_400_and_the_gateway_keeps_serving(gateway, head):
    host = f"127.0.0.1:{gateway.port}".encode()
    with gateway.connect() as wire:
        wire.send(head.replace(b"%b", host))
        answer = wire.read()
        assert answer.status == 400
        assert answer.error[1] == "Bad Request"
    assert gateway.ask("GET", "/healthz").status == 200


def test_a_path_and_a_header_have_exact_limits(gateway):
    for size, status in ((TARGET_BYTES_MAX, 404), (TARGET_BYTES_MAX + 1, 414)):
        assert gateway.ask("GET", "/" + "a" * (size - 1)).status == status
    for size, status in ((HEADER_BYTES_MAX, 200), (HEADER_BYTES_MAX + 1, 431)):
        assert gateway.ask("GET", "/healthz", X="a" * size).status == status


def test_the_number_of_headers_has_an_exact_limit(gateway):
    """One of them is Host."""
    for count, status in ((HEADERS_MAX, 200), (HEADERS_MAX + 1, 431)):
        headers = {f"X{number}": "a" for number in range(count - 1)}
        assert gateway.ask("GET", "/healthz", **headers).status == status


def test_a_client_can_read_the_refusal_of_a_head_that_it_still_sends(gateway, monkeypatch):
    """Closing a connection with unread data resets it, and the response would be lost."""
    monkeypatch.setattr(server, "LINGER_SECONDS", BOUND_S)
    with gateway.connect() as wire:
        wire.send(wire.head("GET", "/healthz")[:-2])
        for _ in range(5):
            wire.send(b"X: a\r\n" * 1_000)
            gateway.ask("GET", "/healthz")  # Now the gateway has read the headers.
        assert wire.read().status == 431
        assert wire.is_closed()


@pytest.mark.parametrize("rest", [b"zz\r\n", b"-1\r\n", b"fffffffffffffffff\r\n"])
def test_malformed_chunk_is_400_and_closes_the_connection(gateway, rest, caplog):
    """The chunk arrives while the handler is reading the body."""
    with gateway.connect() as wire:
        wire.send(wire.head("PUT", "/api/v1/key/chunked", Transfer_Encoding="chunked"))
        gateway.ask("GET", "/healthz")  # Now the gateway has read the head.
        wire.send(b"1\r\na\r\n")
        gateway.ask("GET", "/healthz")
        wire.send(rest)
        assert wire.read().status == 400
        assert wire.is_closed()
    assert gateway.ask("GET", "/api/v1/key/chunked").status == 404
    assert caplog.records == []


# Timeouts and the number of connections


@pytest.mark.parametrize("begun", [b"G", b"GET /healthz HTTP/1.1\r\nHost: a\r\n"])
def test_slow_request_head_times_out(begun):

    @patiently
    def check(timeout_ms):
        with gateway_with_store(header_timeout_ms=timeout_ms) as running, running.connect() as wire:
            wire.send(begun)
            assert wire.read().status == 408
            assert wire.is_closed()


def test_each_head_of_a_connection_has_its_own_time_limit():
    @patiently
    def check(timeout_ms):
        with gateway_with_store(header_timeout_ms=timeout_ms) as running, running.connect() as wire:
            assert wire.ask("GET", "/healthz").status == 200
            with running.connect() as slow:  # It shows that the limit of the first head is over.
                slow.send(b"G")
                assert slow.read().status == 408
            assert wire.ask("PUT", KEY, b"a").status < 300
            wire.send(b"G")
            assert wire.read().status == 408


def test_a_gateway_that_stops_receives_the_rest_of_a_body_but_not_of_a_head():
    with gateway_with_store() as running, running.connect() as wire, running.connect() as slow:
        wire.send(wire.head("PUT", KEY, b"ab") + b"a")
        slow.send(b"G")
        running.ask("GET", "/healthz")  # Now the gateway has read both.
        running.begin_stop()
        assert slow.is_closed()
        wire.send(b"b")
        assert wire.read().status < 300
        assert wire.is_closed()


def test_idle_connection_is_closed():
    @patiently
    def check(keepalive_ms):
        with (
            gateway_with_store(keepalive_ms=keepalive_ms) as running,
            running.connect() as silent,
            running.connect() as rests,
        ):
            assert rests.ask("GET", "/healthz").status == 200
            assert rests.is_closed()
            assert silent.is_closed()


def test_slow_request_body_times_out():
    with gateway_with_store(body_timeout_ms=50) as running, running.connect() as wire:
        wire.send(wire.head("PUT", KEY, b"ab") + b"a")
        assert wire.read().status == 408


def test_connection_over_the_limit_is_503_with_retry_after():
    with (
        gateway_with_store(connections=2) as running,
        running.connect() as first,
        running.connect() as second,
    ):
        assert first.ask("GET", "/healthz").status == second.ask("GET", "/healthz").status == 200
        with running.connect() as third:
            answer = third.read()
        assert (answer.status, answer.headers["retry-after"]) == (503, "1")
        assert first.ask("GET", "/healthz").status == 200


def test_a_client_that_leaves_in_the_middle_of_its_body_writes_nothing(gateway, caplog):
    with gateway.connect() as wire:
        assert wire.ask("GET", "/healthz").status == 200  # Its user has been checked.
        wire.send(wire.head("PUT", "/api/v1/key/half", b"abcdef") + b"abc")
        wire._socket.shutdown(socket.SHUT_WR)
    for _ in range(20):
        assert gateway.ask("GET", "/api/v1/key/half").status == 404
    assert caplog.records == []


@pytest.mark.slow
def test_many_connections_are_served_at_a_time(gateway):
    def ask(number):
        with gateway.connect() as wire:
            for turn in range(10):
                path = f"/api/v1/key/many-{number}-{turn}"
                wire.ask("PUT", path, b"%d" % number)
                assert wire.ask("GET", path).body == b"%d" % number

    with ThreadPoolExecutor(20) as pool:
        list(pool.map(ask, range(20)))
