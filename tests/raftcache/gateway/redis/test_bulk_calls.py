"""The bulk calls of unchanged libraries, with 50,000 keys, through two gateways behind HAProxy."""

import os
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from django import conf
from django.core.cache.backends.redis import RedisCache
from django_redis.cache import RedisCache as DjangoRedisCache
from flask import Flask
from flask_caching import Cache

from tests.support.lua import needs_lua
from tests.support.programs import NODE_MODULES, node_js, system_daemon
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.slow
ITEMS = {f"item:{number}": number for number in range(50_000)}
LAST = "item:49999"
CONFIGURATION = """
listen redis
  bind fd@{listener}
  balance roundrobin
  timeout connect {seconds}s
  timeout client {seconds}s
  timeout server {seconds}s
  server first 127.0.0.1:{ports[0]}
  server second 127.0.0.1:{ports[1]}
"""


@pytest.fixture
def url(endpoints, tmp_path, monkeypatch):
    """Return the URL of HAProxy. Each call of redis-py connects anew, to the next gateway."""
    program, release = system_daemon("haproxy"), redis.ConnectionPool.release
    monkeypatch.setattr(
        redis.ConnectionPool, "release", lambda pool, used: (used.disconnect(), release(pool, used))
    )
    with ExitStack() as stack:
        gateways = [
            stack.enter_context(RedisGateway(endpoints, large_transactions="split"))
            for _ in range(2)
        ]
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        file, ports = tmp_path / "haproxy.cfg", [gateway.redis_port for gateway in gateways]
        seconds = int(4 * BOUND_S)
        file.write_text(
            CONFIGURATION.format(listener=listener.fileno(), seconds=seconds, ports=ports)
        )
        arguments = [program, "-db", "-n", "100", "-f", file]
        process = stack.enter_context(subprocess.Popen(arguments, pass_fds=[listener.fileno()]))
        stack.callback(process.kill)
        yield f"redis://127.0.0.1:{listener.getsockname()[1]}/0?socket_timeout={seconds}"

        for gateway in gateways:
            with gateway.wire() as wire:
                assert b"total_connections_received:1\r\n" not in wire.ask("INFO"), "it was unused"
                assert wire.ask_all([["DBSIZE"], ["FLUSHALL"]]) == [b":0\r\n", b"+OK\r\n"]


@needs_lua
def test_redis_py(url):
    with redis.from_url(url, decode_responses=True) as client:
        pipeline = client.pipeline()
        for name, number in ITEMS.items():
            pipeline.set(name, number, ex=1_000)

        assert pipeline.execute() == [True] * len(ITEMS)
        assert client.mget(ITEMS) == list(map(str, ITEMS.values()))
        assert set(client.scan_iter("item:*", 5_000)) == ITEMS.keys()
        digest = client.script_load("return redis.call('ttl', KEYS[1])")
        assert all(client.evalsha(digest, 1, LAST) > 0 for _ in range(2))
        assert client.delete(*ITEMS) == len(ITEMS)


def test_the_redis_cache_of_django(url):
    cache = RedisCache(url, {})

    assert cache.set_many(ITEMS, 1_000) == []
    assert cache.get_many(ITEMS) == ITEMS
    assert cache._cache.get_client().ttl(cache.make_key(LAST)) > 0
    cache.delete_many(ITEMS)


def test_django_redis(url, monkeypatch):
    defaults = conf.UserSettingsHolder(conf.global_settings)
    monkeypatch.setitem(vars(conf.settings), "_wrapped", defaults)  # `configure` can't be undone
    cache = DjangoRedisCache(url, {})

    cache.set_many(ITEMS, 1_000)

    assert cache.get_many(ITEMS) == ITEMS
    assert cache.ttl(LAST) > 0
    assert cache.delete_pattern("item:*", itersize=5_000) == len(ITEMS)


def test_flask_caching(url):
    cache = Cache(Flask(__name__), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})

    assert cache.set_many(ITEMS, 1_000) == list(ITEMS)
    assert cache.get_many(*ITEMS) == list(ITEMS.values())
    assert cache.clear()


def test_ioredis(url):
    script = Path(__file__).with_name("ioredis_bulk.js")
    done = subprocess.run(
        [node_js(), script, url.partition("?")[0], str(len(ITEMS))],
        env={**os.environ, "NODE_PATH": str(NODE_MODULES)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr[:2_000]
