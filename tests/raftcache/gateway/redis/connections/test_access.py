"""TLS, tokens and their roles, and what web pages can send."""

import pytest
import redis

from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.connections.connection import NOT_HTTP
from raftcache.gateway.settings import Address, Settings, SettingsError
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.certificates import make_certificate, trusting
from tests.support.redis_gateway import RedisGateway, Wire, command
from tests.support.waiting import BOUND_S, wait_until

OK, NO_TOKEN = b"+OK\r\n", b"-NOAUTH Authentication required.\r\n"


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    return make_certificate(tmp_path_factory.mktemp("tls"), "cache.example")


@pytest.fixture
def secured(request, endpoints, certificate, tmp_path):
    write_tokens(tmp_path, TOKENS)
    settings = {"tokens_file": str(tmp_path / "tokens"), **getattr(request, "param", {})}
    with RedisGateway(endpoints, tls=certificate, **settings) as running:
        running.tls = trusting(certificate)
        yield running


def test_an_address_outside_loopback_needs_tls():
    redis_address = Address("192.0.2.1", 7479)
    settings = Settings(format=1, cluster="", host="::1", port=0, nodes=[], redis=redis_address)
    with pytest.raises(SettingsError, match=r"192\.0\.2\.1 is not a loopback address"):
        settings.check()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("user", ["", "web"])
def test_redis_py_connects_with_a_url(secured, certificate, protocol, user):
    def connect(token):
        url = f"rediss://{user}:{token}@127.0.0.1:{secured.redis_port}"
        options = {"protocol": protocol, "socket_timeout": BOUND_S}
        return redis.from_url(url, ssl_ca_certs=certificate.certificate, **options)

    with connect(TOKENS["write"]) as client:
        assert client.pipeline().set("a", bytes(500_000)).strlen("a").execute() == [True, 500_000]
    with connect("wrong") as client, pytest.raises(redis.AuthenticationError):
        client.get("a")


def test_without_a_token_every_command_is_refused(secured):
    names = set(COMMANDS) - {b"AUTH", b"HELLO", b"QUIT", b"RESET"}
    with secured.wire() as wire:
        assert wire.ask("AUTH", "wrong").startswith(b"-WRONGPASS")
        assert wire.ask("HELLO", 3).startswith(b"-NOAUTH")
        assert set(wire.ask_all([(name, "a", "1") for name in names])) == {NO_TOKEN}
        assert wire.ask_all([("AUTH", TOKENS["admin"]), ("SET", "a", bytes(99_999))]) == [OK, OK]
        assert wire.ask_all([("RESET",), ("GET", "a")]) == [b"+RESET\r\n", NO_TOKEN]


def test_without_a_token_only_small_commands_are_read(secured):
    with secured.wire() as wire:
        wire.send(b"*2\r\n$4\r\nAUTH\r\n$4097\r\n")
        assert wire.read().startswith(b"-ERR an argument is too large: the limit is 4096 bytes")


def test_without_tls_nothing_is_answered(secured):
    with Wire(secured.redis_port) as wire:
        wire.send(command("AUTH", TOKENS["write"]))
        assert wire.is_closed()


def test_the_role_read_cannot_use_any_command_that_writes(secured):
    writing = [
        (name, *["1"] * (abs(row.arity) - 1))
        for name, row in COMMANDS.items()
        if row.writes and not row.subcommands
    ]
    writing += [
        (name, subcommand, *["1"] * (abs(arity) - 2))
        for name, row in COMMANDS.items()
        for subcommand, arity in (row.subcommands or {}).items()
        if row.writes
    ]
    with secured.wire() as wire:
        assert wire.ask("AUTH", TOKENS["read"]) == OK
        assert {reply[:7] for reply in wire.ask_all(writing)} == {b"-NOPERM"}
        assert wire.ask("GET", "1") == b"$-1\r\n"
        assert wire.ask_all([("PFCOUNT", "1"), ("PFCOUNT", "1", "2")]) == [b":0\r\n"] * 2


@pytest.mark.slow
def test_the_role_read_gets_keyspace_notifications(secured):
    with secured.wire() as subscriber, secured.wire() as writer:
        assert subscriber.ask("AUTH", TOKENS["read"]) == OK
        assert subscriber.ask("CONFIG", "SET", "notify-keyspace-events", "KEA") == OK
        subscriber.ask("SUBSCRIBE", "__keyspace@0__:route")
        writer.ask_all([("AUTH", TOKENS["write"]), ("SET", "route", 1)])
        assert subscriber.read().endswith(b"\r\nset\r\n")


@pytest.mark.slow
def test_the_role_read_cannot_change_the_flags_of_notifications(secured):
    set_flags = ("CONFIG", "SET", "notify-keyspace-events")
    with secured.wire() as reader, secured.wire() as writer:
        assert writer.ask_all([("AUTH", TOKENS["write"]), (*set_flags, "Egx")]) == [OK, OK]
        reader.ask("AUTH", TOKENS["read"])
        for flags, reply in {"xgE": OK, "Ex": OK, "": OK, "Kx": b"NOPERM", "EA": b"NOPERM"}.items():
            assert reply in reader.ask(*set_flags, flags)
            assert reply in reader.ask_all([("MULTI",), (*set_flags, flags), ("EXEC",)])[-1]
        assert reader.ask("CONFIG", "GET", "notify*").endswith(b"\r\ngxE\r\n")
        assert writer.ask(*set_flags, "KEA") == OK


def test_a_revoked_token_stops_working_on_open_connections(secured, tmp_path):
    with secured.wire() as wire:
        assert wire.ask("AUTH", TOKENS["write"]) == OK
        write_tokens(tmp_path, {"read": TOKENS["read"]})
        assert wire.ask("GET", "revoked") == NO_TOKEN
        assert wire.ask_all([("AUTH", TOKENS["read"]), ("GET", "revoked")]) == [OK, b"$-1\r\n"]


def test_queued_writes_are_dropped_when_their_token_may_only_read(secured, tmp_path):
    with secured.wire() as wire:
        wire.ask_all([("AUTH", TOKENS["write"]), ("MULTI",), ("SET", "queued", 1)])
        write_tokens(tmp_path, {"read": TOKENS["write"]})
        assert wire.ask("EXEC").startswith(b"-EXECABORT")
        assert wire.ask("GET", "queued") == b"$-1\r\n"


def test_no_client_is_admitted_while_the_tokens_cannot_be_read(secured, tmp_path):
    with secured.wire() as wire:
        assert wire.ask("AUTH", TOKENS["write"]) == OK
        (tmp_path / "tokens").unlink()
        assert wire.ask("PING") == b"-ERR the gateway cannot read its tokens: see its log\r\n"
        write_tokens(tmp_path, TOKENS)
        assert wire.ask("PING") == b"+PONG\r\n"


@pytest.mark.parametrize("secured", [{"connections": 2}], indirect=True)
def test_connections_without_a_token_give_way_to_new_ones(secured):
    with secured.wire() as known, secured.wire() as unknown:
        assert (known.ask("AUTH", TOKENS["read"]), unknown.ask("PING")) == (OK, NO_TOKEN)
        with secured.wire() as new:
            assert new.ask("AUTH", TOKENS["read"]) == OK
        assert unknown.is_closed()
        assert known.ask("PING") == b"+PONG\r\n"


@pytest.mark.parametrize("secured", [{"body_timeout_ms": 50}], indirect=True)
def test_a_connection_without_a_token_is_closed_after_a_while(secured):
    with secured.wire() as wire:
        assert wire.is_closed()


@pytest.mark.parametrize("method", [b"POST", b"PUT", b"GET"])
def test_the_body_of_an_http_request_is_not_executed(gateway, method):
    with gateway.wire() as wire:
        wire.send(method + b" / HTTP/1.1\r\nHost: a\r\n\r\nSET page 1\r\n")
        assert wire.read_to_end() == NOT_HTTP
    with gateway.wire() as wire:
        assert wire.ask("GET", "page") == b"$-1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("publishes", [False, True])
def test_the_role_read_subscribes_until_its_token_is_revoked(secured, tmp_path, publishes):
    with secured.wire() as reader, secured.wire() as writer:
        assert reader.ask("AUTH", TOKENS["read"]) == writer.ask("AUTH", TOKENS["write"]) == OK
        assert reader.ask("PUBLISH", "a", 1).startswith(b"-NOPERM")
        assert b"subscribe" in reader.ask("SUBSCRIBE", "a")
        assert writer.ask("PUBLISH", "a", "first") == b":1\r\n"
        assert b"first" in reader.read()

        write_tokens(tmp_path, {"write": TOKENS["write"]})
        if publishes:
            writer.ask("PUBLISH", "a", "secret")

        assert reader.is_closed()


@pytest.mark.parametrize("pushes", [False, True])
def test_a_waiter_is_closed_when_its_token_may_no_longer_write(secured, tmp_path, pushes):
    with secured.wire() as waiter, secured.wire() as admin:
        assert waiter.ask("AUTH", TOKENS["write"]) == admin.ask("AUTH", TOKENS["admin"]) == OK
        admin.ask("DEL", "jobs")
        waiter.send(command("BLPOP", "jobs", 0))
        wait_until(lambda: b"blocked_clients:1" in admin.ask("INFO", "clients"))

        write_tokens(tmp_path, {"admin": TOKENS["admin"], "read": TOKENS["write"]})
        if pushes:
            admin.ask("RPUSH", "jobs", 1)

        assert waiter.is_closed()
        assert admin.ask("LLEN", "jobs") == b":%d\r\n" % pushes
