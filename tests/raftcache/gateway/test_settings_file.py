"""A running gateway applies a changed settings file, and keeps its Redis connections."""

import socket
from contextlib import contextmanager

import msgspec
import pytest
from msgspec.structs import replace

from raftcache.gateway.settings import Address, NodeRoutes, Report, Tls, report_path
from raftcache.gateway.settings_file import SettingsFile
from raftcache.settings import MIB
from tests.support.certificates import make_certificate, trusting
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway

from .tokens import TOKENS, write_tokens

OK = b"+OK\r\n"


class Reloading(RedisGateway):
    """A gateway whose settings a test changes through its file."""

    def __init__(self, endpoints, folder, **settings):
        super().__init__(endpoints, **settings)
        self.path = folder / "gateway.json"
        self.file = SettingsFile(self.path, self._settings)

    def reload(self, **changes):
        """Reload the initial settings with these changes, and return the gateway's report."""
        self.path.write_bytes(msgspec.json.encode(replace(self._settings, **changes)))
        self.run(self.file.reload(self._gateway))
        self.port = self._gateway.port
        return msgspec.json.decode(report_path(self.path).read_bytes(), type=Report)


@contextmanager
def reloading(folder, **settings):
    with MemoryNode() as node, Reloading([node.endpoint], folder, **settings) as gateway:
        yield gateway


@pytest.fixture
def gateway(tmp_path):
    with reloading(tmp_path, connections=10) as gateway:
        yield gateway


@pytest.fixture
def wire(gateway):
    """Return a Redis connection, and check after the test that it still works."""
    with gateway.wire() as wire:
        assert wire.ask("SET", "before", "1") == OK
        yield wire
        assert wire.ask("GET", "before") == b"$1\r\n1\r\n"


def test_the_size_of_values_changes_for_open_connections(gateway, wire):
    with gateway.connect() as http:
        assert http.ask("GET", "/healthz").status == 200
        gateway.reload(value_bytes=100)
        assert http.ask("PUT", "/api/v1/key/a", b"x" * 100).status == 201
        assert http.ask("PUT", "/api/v1/key/a", b"x" * 101).status == 413
    assert wire.ask("SET", "a", b"x" * 100) == OK
    assert b"limits.value" in wire.ask("SET", "a", b"x" * 101)

    gateway.reload(value_bytes=2 * MIB)

    assert wire.ask("ECHO", b"x" * 2 * MIB).startswith(b"$2097152")
    assert b"limits.value" in wire.ask("ECHO", b"x" * (2 * MIB + 1))


def test_a_lower_limit_of_clients_refuses_only_new_connections(gateway, wire):
    with gateway.wire() as second:
        assert second.ask("SELECT", 1) == OK
        gateway.reload(connections=1)
        with gateway.wire() as third:
            assert b"max number of clients" in third.read()
        assert second.ask("SELECT", 0) == wire.ask("SELECT", 0) == OK


@pytest.mark.usefixtures("wire")
def test_transactions_pops_and_timeouts_follow_the_settings(gateway):
    gateway.reload(large_transactions="split", unconfirmed_pops="drop", timeout_ms=100_000)

    server = gateway._gateway._redis
    assert [client.session.may_split for client in server._state.clients.values()] == [True]
    assert (server.unacknowledged.drops, server._state.backend.seconds) == (True, 80)


@pytest.mark.usefixtures("wire")
def test_names_and_node_routes_change(gateway):
    def status():
        return gateway.ask("GET", "/api/v1/command", Host=f"cache.example:{gateway.port}").status

    assert status() != 200
    gateway.reload(names=["cache.example"], node_routes=NodeRoutes("open", command=["true"]))
    assert status() == 200
    gateway.reload(names=["cache.example"])
    assert status() == 403


@pytest.mark.usefixtures("wire")
def test_http_is_turned_off_and_on(gateway):
    with gateway.connect() as http:
        assert http.ask("GET", "/healthz").status == 200
        gateway.reload(port=None)
        assert http.is_closed()

    gateway.reload(port=0)

    assert gateway.ask("GET", "/healthz").status == 200


@pytest.mark.parametrize("fault", ["port", "redis", "format", "host"])
def test_a_faulty_file_changes_nothing(gateway, wire, fault):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        faults = {"port": port, "redis": Address("127.0.0.1", port), "format": 2, "host": 7}
        report = gateway.reload(value_bytes=1, **{fault: faults[fault]})

    assert report.refusal
    assert report.refused_ns == gateway.path.stat().st_mtime_ns
    assert report.settings.value_bytes == MIB
    assert wire.ask("SET", "a", "long") == OK
    assert gateway.ask("GET", "/healthz").status == 200


def test_the_report_is_overwritten_if_no_second_file_can_be_written(gateway):
    gateway.reload()
    gateway.path.with_suffix(".reporting").mkdir()

    assert gateway.reload(value_bytes=1).settings.value_bytes == 1


def test_another_certificate_is_used_for_new_connections_unless_it_is_faulty(tmp_path):
    first, second = (make_certificate(tmp_path, name) for name in ("a.example", "b.example"))
    write_tokens(tmp_path, TOKENS)
    with reloading(tmp_path, tls=first, tokens_file=str(tmp_path / "tokens")) as gateway:
        gateway.tls = trusting(first)
        with gateway.wire() as old:
            assert old.ask("AUTH", TOKENS["write"]) == OK
            assert not gateway.reload(tls=second).refusal
            assert gateway.reload(tls=Tls(first.certificate, second.key)).refusal

            gateway.tls = trusting(second)
            with gateway.wire() as new:
                assert new.ask("AUTH", TOKENS["write"]) == old.ask("SET", "a", "1") == OK
