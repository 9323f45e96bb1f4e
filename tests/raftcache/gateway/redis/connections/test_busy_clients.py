"""A client that is alive but does not read keeps its connection and its data."""

import asyncio
import select
import socket
from contextlib import ExitStack, suppress

import pytest

from raftcache.common.system import tcp_keepalive
from raftcache.gateway.redis.connections import connection
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.certificates import make_certificate, trusting
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import BOUND_S, wait_until

JOB = b"x" * 500_000
"""A job that overflows the client's receive buffer, but fits into the gateway's send buffer."""
JOB_REPLY = b"$%d\r\n%b\r\n" % (len(JOB), JOB)


@pytest.fixture(params=["plain", "TLS"])
def impatient(request, endpoints, wire, tmp_path, monkeypatch):
    """Return a gateway whose time limits are all short."""
    monkeypatch.setattr(tcp_keepalive, "SILENCE_SECONDS", 1)
    monkeypatch.setattr(connection, "LINGER_SECONDS", 0)
    monkeypatch.setattr(asyncio.constants, "SSL_SHUTDOWN_TIMEOUT", 0.1)
    write_tokens(tmp_path, TOKENS)
    certificate = make_certificate(tmp_path, "cache.example") if request.param == "TLS" else None
    settings = {"tls": certificate, "tokens_file": str(tmp_path / "tokens"), "stop_ms": 50}
    with RedisGateway(endpoints, body_timeout_ms=2_000, **settings) as gateway:
        gateway.tls = certificate and trusting(certificate)
        yield gateway


def connect(gateway):
    wire = gateway.wire()
    wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    assert wire.ask("AUTH", TOKENS["write"]) == b"+OK\r\n"
    return wire


def await_data(wire):
    poll = select.poll()
    poll.register(wire.socket, select.POLLIN)
    assert poll.poll(BOUND_S * 1_000)


@pytest.mark.slow
def test_busy_clients_outlast_all_time_limits(impatient, wire):
    with ExitStack() as stack:
        worker, subscriber, pipeline, quitting, sender = (
            stack.enter_context(connect(impatient)) for _ in range(5)
        )
        http = stack.enter_context(impatient.connect())
        subscriber.ask("SUBSCRIBE", "news")
        wire.ask_all([("SET", "large", JOB), ("RPUSH", "jobs", JOB), ("PUBLISH", "news", JOB)])
        worker.send(command("BRPOP", "jobs", 0))
        pipeline.send(command("GET", "large") * 50)
        quitting.send(command("GET", "large") * 20 + command("QUIT"))
        sender.send(command("ECHO", JOB)[:100])
        headers = {"Authorization": f"Bearer {TOKENS['read']}", "Connection": "close"}
        http.send(http.head("GET", "/api/v1/key/redis%2F0%2Flarge", **headers))

        with impatient.wire() as without_token:
            assert without_token.is_closed()

        assert worker.read() == command("jobs", JOB)
        assert subscriber.read() == command("message", "news", JOB)
        assert all(pipeline.read() == JOB_REPLY for _ in range(50))
        assert all(quitting.read() == JOB_REPLY for _ in range(20))
        assert (quitting.read(), quitting.is_closed()) == (b"+OK\r\n", True)
        sender.send(command("ECHO", JOB)[100:])
        assert sender.read() == JOB_REPLY
        assert http.read().body == JOB
    impatient.stop()
    assert wire.ask("LLEN", "jobs") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("rest", [b"", command("QUIT")], ids=["open", "after QUIT"])
def test_a_job_is_requeued_if_its_worker_dies_before_all_is_sent(impatient, wire, rest):
    wire.ask("RPUSH", "jobs", JOB)
    with connect(impatient) as worker:
        worker.send(command("BRPOP", "jobs", 0) + rest)
        await_data(worker)

    wait_until(lambda: wire.ask("LLEN", "jobs") == b":1\r\n")


def test_a_stop_requeues_the_job_of_a_busy_worker_and_does_not_deliver_it_too(impatient, wire):
    wire.ask("RPUSH", "jobs", JOB)
    with connect(impatient) as worker:
        worker.send(command("BRPOP", "jobs", 0))
        await_data(worker)

        impatient.stop()

        assert wire.ask("LLEN", "jobs") == b":1\r\n"
        with suppress(OSError):
            assert len(worker.read_to_end()) < len(JOB)
