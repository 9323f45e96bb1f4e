"""The private attributes of aiohttp that the gateway uses: which they are, and what they mean.

If a new release fails here, adapt raftcache/gateway/ before pyproject.toml admits the release.
"""

import ast
import asyncio
from pathlib import Path

from aiohttp.http import HttpVersion10, HttpVersion11
from aiohttp.web_protocol import RequestHandler
from aiohttp.web_request import BaseRequest
from aiohttp.web_response import Response

from raftcache.gateway.http import server
from raftcache.gateway.http.server import (
    Connection,
    ConnectionLimits,
    HttpServer,
)

PRIVATE = {"_close", "_current_request", "_messages", "_parser", "_version", "_waiter"}
LIMITS = ConnectionLimits(connections=10, header_seconds=10, idle_seconds=75)


def test_no_other_private_attribute_is_used():
    used: set[str] = set()
    for path in Path(server.__file__).parent.glob("*.py"):
        extends = path == Path(server.__file__)  # Elsewhere, `self` is none of its classes.
        used |= {
            node.attr
            for node in ast.walk(ast.parse(path.read_text()))
            if isinstance(node, ast.Attribute)
            and (extends or not (isinstance(node.value, ast.Name) and node.value.id == "self"))
        }

    assert used & private_names() == PRIVATE


def private_names():
    """Return the private attributes of aiohttp's classes that the gateway extends or receives."""
    own = {*vars(Connection), *vars(HttpServer)}
    names = {*RequestHandler.__slots__, *dir(RequestHandler), *BaseRequest.ATTRS, *dir(BaseRequest)}
    return {name for name in names if name.startswith("_") and not name.startswith("__")} - own


def test_private_framework_attributes_have_the_expected_meaning():
    """``_waiter`` waits while no request is there; ``_messages`` are those that were received."""
    seen = []

    async def handle(request):
        connection = request.protocol
        waiting = connection._waiter is None
        seen.append((request._version, connection._current_request is request, waiting))
        [(message, body)] = connection._messages or [(None, None)]
        seen.append((message and message.path, body and body.is_eof()))
        request._version = HttpVersion11
        return Response()

    async def run():
        loop = asyncio.get_running_loop()
        server = await loop.create_server(HttpServer(handle, LIMITS), "127.0.0.1", 0)
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(b"GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET /b HTTP/1.0\r\n")
        writer.write(b"Connection: close\r\n\r\n")
        answered = await reader.read()
        writer.close()
        server.close()
        return answered

    answered = asyncio.run(run())

    assert seen == [
        (HttpVersion10, True, True),
        ("/b", True),
        (HttpVersion10, True, True),
        (None, None),
    ]
    assert answered.startswith(b"HTTP/1.1 200 OK")
