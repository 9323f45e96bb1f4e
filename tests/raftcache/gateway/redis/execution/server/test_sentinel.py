"""Clients with a list of gateways find one that reaches a majority."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest
import redis
from msgspec.structs import fields
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from raftcache.errors import NoLeader
from raftcache.gateway.settings import Address, Settings
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.certificates import make_certificate
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Store
from tests.support.programs import NODE_MODULES, node_js
from tests.support.redis_gateway import (
    BOUND_S,
    RedisGateway,
    command,
    intercept_requests,
    wait_until,
)

FIND = ("SENTINEL", "get-master-addr-by-name", "any")


class Minority:
    """A script for a node that answers, until ``is_cut_off`` is set."""

    def __init__(self):
        self.is_cut_off = False
        self._store = Store()

    def __call__(self, node, request):
        return refusal("no_leader") if self.is_cut_off else self._store(node, request)


@pytest.fixture
def unreliable():
    """Return a gateway, and the script of its node."""
    script = Minority()
    with FakeNode(script) as node, RedisGateway([node.endpoint], timeout_ms=1_000) as gateway:
        yield gateway, script


@contextlib.contextmanager
def sentinels(*gateways, protocol=2):
    addresses = [("127.0.0.1", one.redis_port) for one in gateways]
    options = {"socket_timeout": BOUND_S, "protocol": protocol}
    found = Sentinel(addresses, sentinel_kwargs=options, **options)
    try:
        yield found
    finally:
        for one in found.sentinels:
            one.close()


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("service", ["test", "mymaster"])
def test_redis_py_finds_the_gateway_for_writes_and_reads(gateway, service, protocol):
    with sentinels(gateway, protocol=protocol) as found:
        assert found.discover_master(service) == ("127.0.0.1", gateway.redis_port)
        assert found.sentinels[0].sentinel_master(service)["is_master"]
        with found.master_for(service) as primary, found.slave_for(service) as replica:
            primary.set("a", service)
            assert replica.get("a") == service.encode()


def test_a_gateway_names_its_advertised_address(endpoints):
    advertised = Address("cache.example", 6379)
    with RedisGateway(endpoints, redis_advertised=advertised) as gateway, gateway.wire() as wire:
        assert wire.ask(*FIND) == command("cache.example", 6379)
        assert wire.ask("SENTINEL", "sentinels", "any") == b"*0\r\n"


@pytest.mark.slow
def test_redis_py_switches_when_its_gateway_stops(endpoints, gateway):
    with (
        RedisGateway(endpoints) as first,
        sentinels(first, gateway) as found,
        found.master_for("mymaster", retry=Retry(NoBackoff(), 3)) as client,
    ):
        assert client.incr("stopped") == 1
        first.stop()
        assert client.incr("stopped") == 2


@pytest.mark.slow
def test_redis_py_switches_when_its_gateway_loses_the_majority(unreliable, gateway):
    first, script = unreliable

    def port():
        with contextlib.suppress(redis.ResponseError, redis.ConnectionError):
            client.get("a")
            return client.info()["tcp_port"]

    with gateway.wire() as wire:
        assert wire.ask(*FIND) == command("127.0.0.1", gateway.redis_port)
    with sentinels(first) as alone, alone.master_for("mymaster") as client:
        wait_until(lambda: port() == first.redis_port)
        alone.sentinels.append(redis.from_url(gateway.redis_url, socket_timeout=BOUND_S))
        script.is_cut_off = True
        wait_until(lambda: port() == gateway.redis_port)


@pytest.mark.processes
def test_ioredis_with_tls_leaves_a_gateway_without_a_majority(tmp_path):
    script, spare = Minority(), Minority()
    spare.is_cut_off = True
    certificate = make_certificate(tmp_path, "cache.example")
    write_tokens(tmp_path, TOKENS)
    access = {"tls": certificate, "tokens_file": str(tmp_path / "tokens")}
    with (
        FakeNode(script) as node,
        FakeNode(spare) as other,
        RedisGateway([node.endpoint], timeout_ms=1_000, **access) as first,
        RedisGateway([other.endpoint], timeout_ms=1_000, **access) as second,
    ):
        program = [node_js(), Path(__file__).with_name("ioredis_sentinel.js")]
        ports = [str(first.redis_port), str(second.redis_port)]
        arguments = [*program, certificate.certificate, TOKENS["read"], *ports]
        environment = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
        with subprocess.Popen(arguments, env=environment, stdout=subprocess.PIPE) as process:
            try:
                used = (line.decode().strip() for line in process.stdout)
                assert next(used) == ports[0]
                script.is_cut_off, spare.is_cut_off = True, False
                assert next(used) == ports[1]
            finally:
                process.kill()


@pytest.mark.slow
def test_a_gateway_is_the_primary_only_while_it_reaches_a_majority(unreliable):
    gateway, script = unreliable
    with gateway.wire() as asking, gateway.wire() as idle:
        idle.ask("GET", "a")
        script.is_cut_off = True
        wait_until(lambda: asking.ask(*FIND) == b"*-1\r\n")
        assert b"s_down" in asking.ask("SENTINEL", "masters")
        assert idle.is_closed()
        script.is_cut_off = False
        wait_until(lambda: asking.ask(*FIND) == command("127.0.0.1", gateway.redis_port))


@pytest.mark.slow
def test_without_a_majority_the_timeouts_of_a_pipeline_do_not_add_up(unreliable):
    gateway, script = unreliable
    script.is_cut_off = True
    with gateway.wire() as wire:
        replies = wire.ask_all([("GET", "a"), ("SET", "a", 1), ("KEYS", "*")] * 100)
        assert {reply.split()[0] for reply in replies} == {b"-UNAVAILABLE"}
        assert all(b"an earlier command got no answer" in reply for reply in replies[1:])
        script.is_cut_off = False
        wait_until(lambda: wire.ask("GET", "a") == b"$-1\r\n")


def test_a_command_fails_before_redis_py_would_time_out_and_repeat_it(endpoints, monkeypatch):
    limits = []

    async def fail(request):
        limits.append(request.seconds)
        raise NoLeader("no leader")

    intercept_requests(monkeypatch, fail)
    default_ms = next(one.default for one in fields(Settings) if one.name == "timeout_ms")
    with RedisGateway(endpoints, timeout_ms=default_ms) as gateway, gateway.wire() as wire:
        wait_until(lambda: wire.ask("INCR", "a") and limits)

    assert limits[0] + 1 <= redis.Redis().get_connection_kwargs()["socket_timeout"]
