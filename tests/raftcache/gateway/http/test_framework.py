"""The two private attributes of aiohttp that the gateway uses, and how it works without them."""

import ast
import socket
from pathlib import Path

import pytest
from aiohttp.web import BaseRequest, RequestHandler

from raftcache import gateway as package
from raftcache.gateway.http import server
from raftcache.gateway.http.server import Connection, HttpServer
from tests.support.gateway import gateway_with_store
from tests.support.waiting import BOUND_S

KEY = "/api/v1/key/k"


@pytest.mark.slow
def test_no_other_private_attribute_is_used():
    used: set[str] = set()
    for path in Path(package.__file__).parent.rglob("*.py"):
        extends = path == Path(server.__file__)  # Elsewhere, `self` is none of its classes.
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.Attribute(value=ast.Name(id="self")) if not extends:
                    pass
                case ast.Attribute(attr=name) | ast.Constant(value=str(name)):
                    used.add(name)

    assert used & private_names() == {"_messages", "_version"}


def private_names():
    """Return the private attributes of aiohttp's classes that the gateway extends or receives."""
    own = {*vars(Connection), *vars(HttpServer)}
    names = {*RequestHandler.__slots__, *dir(RequestHandler), *BaseRequest.ATTRS, *dir(BaseRequest)}
    return {name for name in names if name.startswith("_") and not name.startswith("__")} - own


@pytest.fixture
def without_private_attributes(monkeypatch):
    """Hide them from the gateway, but not from aiohttp."""

    def get(owner, name, default):
        return default if name.startswith("_") else getattr(owner, name, default)

    monkeypatch.setattr(server, "getattr", get, raising=False)
    monkeypatch.setattr(server, "hasattr", lambda *_: False, raising=False)


@pytest.mark.usefixtures("without_private_attributes")
def test_without_them_a_malformed_body_times_out_and_is_not_stored():
    with gateway_with_store(body_timeout_ms=50) as running, running.connect() as wire:
        wire.send(wire.head("PUT", KEY, Transfer_Encoding="chunked") + b"1\r\na\r\n")
        running.ask("GET", "/healthz")  # Now the gateway has read the head.
        wire.send(b"zz\r\n")
        assert wire.read().status in {400, 408}  # aiohttp's parser in Python tells the body.
        assert running.ask("GET", KEY).status == 404


@pytest.mark.usefixtures("without_private_attributes")
@pytest.mark.parametrize(("line", "status"), [(b"GET / HTTP/2.0", b"505"), (b"GET", b"400")])
def test_without_them_a_request_without_a_valid_version_is_refused(gateway, line, status):
    with socket.create_connection(("127.0.0.1", gateway.port), BOUND_S) as connection:
        connection.sendall(line + b"\r\nHost: localhost\r\n\r\n")
        with connection.makefile("rb") as response:
            assert response.readline().split()[1] == status
