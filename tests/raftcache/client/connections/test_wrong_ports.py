"""A client that is given the address of an HTTP server says so."""

import asyncio
import socket
from contextlib import closing

import pytest
import zmq
from aiohttp import web
from aiohttp.test_utils import TestServer as HttpServer

from raftcache import AsyncClient, Client
from raftcache.client import Unreachable
from raftcache.client.connections.shared.connection import Connection
from tests.support.waiting import BOUND_S, async_wait_until


@pytest.mark.parametrize(
    ("url", "kind"), [("http://127.0.0.1:7480", "HTTP"), ("redis://:secret@localhost/0", "Redis")]
)
def test_address_of_a_gateway_is_refused_with_advice(url, kind):
    with pytest.raises(ValueError, match=f"{kind} address: use the client endpoint") as caught:
        Client(url)

    assert "secret" not in str(caught.value)


@pytest.mark.slow
def test_error_says_that_the_endpoint_is_an_http_port(kind):
    def write(endpoint):
        with Client(endpoint, timeout=0.5) as client:
            client.set("k", "v")

    async def is_explained(endpoint):
        async with AsyncClient(endpoint, timeout=0.5) as client:
            call = client.set("k", "v") if kind == "async" else asyncio.to_thread(write, endpoint)
            with pytest.raises(Unreachable) as caught:
                await call
        return "this is an HTTP port: use the" in str(caught.value)

    async def main():
        async with HttpServer(web.Application(), host="127.0.0.1") as server:
            await async_wait_until(lambda: is_explained(f"127.0.0.1:{server.port}"))

    asyncio.run(main())


def test_response_of_an_http_server_is_no_handshake():
    with socket.create_server(("127.0.0.1", 0)) as server, zmq.Context() as context:
        server.settimeout(BOUND_S)
        endpoint = f"tcp://127.0.0.1:{server.getsockname()[1]}"
        with closing(Connection(context, endpoint)) as connection, server.accept()[0] as peer:
            peer.sendall(b"HTTP/1.0 400 Bad Request\r\n\r\n")
            assert not connection.send(b"request", BOUND_S * 1_000)
            assert connection.has_ended()
