"""A gateway without tokens admits only its own user, root and the named users."""

import asyncio
import os
import socket
import threading
from contextlib import ExitStack, contextmanager

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftcache.common.system import local_users
from raftcache.common.system.local_users import Refusal
from raftcache.common.system.socket_owners import NoOwner
from raftcache.gateway import http_service
from raftcache.gateway.access.gate import STRANGERS_MAX
from raftcache.gateway.access.roles import Role
from raftcache.gateway.redis.connections import refused
from raftcache.gateway.settings import Address, NodeRoutes
from raftcache.standalone import probe_routes
from tests.raftcache.gateway.route_roles import ALL, PARAMETERS, PUBLIC
from tests.support.redis_gateway import RedisGateway, command, single_node
from tests.support.users import OTHER, is_root, needs_lookup
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [is_root, needs_lookup]

REASON = Refusal(OTHER).reason
NOPERM = f"-NOPERM {REASON}\r\n".encode()
PUT = b"PUT /api/v1/key/%b HTTP/1.0\r\nContent-Length: 1\r\n\r\n1"


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with single_node(tmp_path_factory.mktemp("node")) as found:
        yield found


@pytest.fixture
def gateway(endpoints):
    with RedisGateway(endpoints) as running:
        yield running


@pytest.fixture
def patient(monkeypatch):
    """Keep refused connections open, however slow the test is."""
    for module in (refused, http_service):
        monkeypatch.setattr(module, "STRANGER_SECONDS", 10 * BOUND_S)


def connect(port, user=OTHER, host="127.0.0.1"):
    """A socket belongs to the effective user who creates it."""
    os.seteuid(user)
    try:
        connection = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    finally:
        os.seteuid(0)
    connection.settimeout(BOUND_S)
    connection.connect((host, port))
    return connection


def read_all(connection):
    with connection, connection.makefile("rb") as file:
        return file.read()


def ask_http(port, request, **options):
    connection = connect(port, **options)
    connection.sendall(request)
    return read_all(connection)


def ask_redis(port, request, **options):
    connection = connect(port, **options)
    connection.sendall(request)
    connection.shutdown(socket.SHUT_WR)
    return read_all(connection)


def logged(caplog):
    return [one.getMessage() for one in caplog.records if one.name == "raftcache.access"]


@contextmanager
def stalled(gateway):
    """Keep new connections in the backlog."""
    has_stalled, may_go_on = threading.Event(), threading.Event()

    def stall():
        has_stalled.set()
        may_go_on.wait(BOUND_S)

    async def begin():
        asyncio.get_running_loop().call_later(0.001, stall)

    gateway.run(begin())
    assert has_stalled.wait(BOUND_S)
    try:
        yield
    finally:
        may_go_on.set()


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("users", [(), ("1",), (str(OTHER),), ("all",)])
def test_both_ports_admit_the_named_users(endpoints, host, users):
    try:
        socket.create_server((host, 0), family=socket.getaddrinfo(host, 0)[0][0]).close()
    except OSError:
        pytest.skip("this host has no IPv6")
    with RedisGateway(endpoints, host=host, redis=Address(host, 0), users=users) as gateway:
        is_named = users in {(str(OTHER),), ("all",)}
        for user, is_admitted in ((0, True), (OTHER, is_named)):
            reply = ask_redis(gateway.redis_port, command("PING"), user=user, host=host)
            assert reply == (b"+PONG\r\n" if is_admitted else NOPERM)
            response = ask_http(gateway.port, PUT % b"a", user=user, host=host)
            assert (b" 20" if is_admitted else b" 403 ") in response[:13]


def test_only_the_open_routes_serve_a_stranger_even_with_the_token_of_the_page(endpoints, tmp_path):
    (tmp_path / "token").write_text("secret-of-the-page")
    routes = NodeRoutes("token", str(tmp_path / "token"), ["false"])
    with RedisGateway(endpoints, node_routes=routes) as gateway:
        for route in sorted(ALL):
            line = route.format(**PARAMETERS | {"file": "access.js"})
            request = f"{line} HTTP/1.0\r\nAuthorization: Bearer secret-of-the-page\r\n\r\n"
            response = ask_http(gateway.port, request.encode())
            assert (b" 200 " if route in PUBLIC else b" 403 ") in response[:13], route
            assert (REASON.encode() in response) == (route not in PUBLIC)
            assert b"secret-of-the-page" not in response


def test_the_http_port_of_a_standalone_node_has_only_open_routes():
    routes = {route.path: route.role for route in probe_routes.ROUTES}
    assert routes == dict.fromkeys(("/livez", "/readyz", "/metrics"), Role.NONE)


def test_a_gateway_with_tokens_asks_for_them_instead(endpoints, tmp_path):
    token = "t" * 20
    (tmp_path / "tokens").write_text(f"write {token}\n")
    (tmp_path / "tokens").chmod(0o600)
    with RedisGateway(endpoints, tokens_file=str(tmp_path / "tokens")) as gateway:
        assert ask_redis(gateway.redis_port, command("AUTH", token)) == b"+OK\r\n"
        assert b" 401 " in ask_http(gateway.port, PUT % b"a")


def test_a_system_without_the_lookup_admits_everybody(endpoints, monkeypatch):
    monkeypatch.setattr(local_users, "_open_lookup", lambda: None)
    with RedisGateway(endpoints) as gateway:
        assert ask_redis(gateway.redis_port, command("PING")) == b"+PONG\r\n"
        assert b" 200 " in ask_http(gateway.port, b"GET /metrics HTTP/1.0\r\n\r\n")


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_shows_the_reason(patient, gateway, monkeypatch, protocol):
    monkeypatch.setattr(redis.Connection, "_connect", lambda _: connect(gateway.redis_port))
    options = {"protocol": protocol, "retry": Retry(NoBackoff(), 0)}
    with redis.Redis(port=gateway.redis_port, **options) as client:
        with pytest.raises(redis.exceptions.NoPermissionError, match=f"user {OTHER} has no access"):
            client.get("a")
        pipeline = client.pipeline()
        for _ in range(2 * refused.REPLIES_MAX):
            pipeline.get("a")
        with pytest.raises(redis.RedisError, match=f"user {OTHER} has no access"):
            pipeline.execute()


def test_a_long_pipeline_gets_the_reason_and_has_no_effect(patient, gateway):
    replies = ask_redis(gateway.redis_port, command("SET", "piped", "x" * 100) * 100_000)
    assert replies == NOPERM * (refused.REPLIES_MAX - 1) + NOPERM.replace(b"NOPERM", b"NOAUTH")
    assert ask_redis(gateway.redis_port, command("EXISTS", "piped"), user=0) == b":0\r\n"


def test_a_silent_stranger_is_told_and_closed(gateway, monkeypatch):
    monkeypatch.setattr(refused, "STRANGER_SECONDS", 0.01)
    assert read_all(connect(gateway.redis_port)) == NOPERM


def test_strangers_have_their_own_limit_of_connections(patient, endpoints):
    with RedisGateway(endpoints, connections=1) as gateway, ExitStack() as stack:
        for port in (gateway.port, gateway.redis_port):
            held = [stack.enter_context(connect(port)) for _ in range(STRANGERS_MAX)]
        assert read_all(connect(gateway.redis_port)) == NOPERM
        assert b" 503 " in read_all(connect(gateway.port))
        for _ in range(2):  # The last connection within the limit stays open.
            held[-1].sendall(command("PING"))
            assert held[-1].recv(1_000) == NOPERM
        assert ask_redis(gateway.redis_port, command("PING"), user=0) == b"+PONG\r\n"
        assert b" 20" in ask_http(gateway.port, PUT % b"a", user=0)[:13]


@pytest.mark.parametrize("name", ["Redis", "HTTP"])
@pytest.mark.parametrize("user", [0, OTHER])
def test_the_command_of_a_closed_connection_is_refused_and_logged(gateway, caplog, name, user):
    port = gateway.port if name == "HTTP" else gateway.redis_port
    with stalled(gateway), connect(port, user) as connection:
        connection.sendall(PUT % b"closed" if name == "HTTP" else b"SET closed 1\n")
    wait_until(lambda: logged(caplog))
    reasons = (Refusal(NoOwner.CLOSED).reason, REASON)  # The kernel may still know the owner.
    assert logged(caplog)[0] in {f"refused at the port for {name}: {one}" for one in reasons}
    assert ask_redis(gateway.redis_port, command("EXISTS", "closed"), user=0) == b":0\r\n"
    assert b" 404 " in ask_http(gateway.port, b"GET /api/v1/key/closed HTTP/1.0\r\n\r\n", user=0)


def test_a_connection_that_was_half_closed_in_the_backlog_is_served(gateway):
    with stalled(gateway):
        connection = connect(gateway.redis_port, user=0)
        connection.sendall(command("SET", "half", 1))
        connection.shutdown(socket.SHUT_WR)
    assert read_all(connection) == b"+OK\r\n"


def test_health_checks_are_not_logged(gateway, caplog):
    for port in (gateway.port, gateway.redis_port):
        assert ask_redis(port, b"") == b""
    assert b" 200 " in ask_http(gateway.port, b"GET /healthz HTTP/1.0\r\n\r\n")
    assert logged(caplog) == []
