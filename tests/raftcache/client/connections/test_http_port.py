"""A client that is given the address of an HTTP server says so."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as HttpServer

from raftcache import AsyncClient, Client
from raftcache.client import Timeout, Unreachable
from tests.support.waiting import async_wait_until


def test_http_address_is_refused_with_advice():
    with pytest.raises(ValueError, match="HTTP address: use the client endpoint of a node"):
        Client("http://127.0.0.1:7480")


@pytest.mark.slow
def test_error_says_that_the_endpoint_is_an_http_port(kind):
    def get(endpoint):
        with Client(endpoint, timeout=0.5) as client:
            client.get("k")

    async def is_explained(endpoint):
        async with AsyncClient(endpoint, timeout=0.5) as client:
            call = client.get("k") if kind == "async" else asyncio.to_thread(get, endpoint)
            # ZeroMQ may take the response of the server for a greeting, and send the request.
            with pytest.raises((Unreachable, Timeout)) as caught:
                await call
        return "this is an HTTP port: use the" in str(caught.value)

    async def main():
        async with HttpServer(web.Application(), host="127.0.0.1") as server:
            await async_wait_until(lambda: is_explained(f"127.0.0.1:{server.port}"), seconds=120)

    asyncio.run(main())
