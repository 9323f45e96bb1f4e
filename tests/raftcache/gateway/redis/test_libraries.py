"""Unchanged libraries work through the Redis gateway, also while the leader is killed."""

import itertools
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from django import conf
from django.core.cache.backends.redis import RedisCache
from django_redis.cache import RedisCache as DjangoRedisCache
from flask import Flask
from flask_caching import Cache
from flask_limiter import Limiter

from tests.support.lua import needs_lua
from tests.support.programs import DJANGO_RUNNER, NODE_MODULES, django_tests, node_js
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes
ROUNDS = 5
"""How many rounds must succeed before the failover, and after it."""
PATIENT = {"socket_timeout": BOUND_S, "socket_connect_timeout": BOUND_S}


@pytest.fixture
def gateway(raft_cluster):
    with RedisGateway(raft_cluster.endpoints) as running:
        yield running


@pytest.fixture
def kill_leader(raft_cluster):
    """Return a function that kills the leader while a count is rising."""

    def kill(count, has_ended):
        wait_until(lambda: count() >= ROUNDS or has_ended())
        raft_cluster.kill_leader()
        enough = count() + ROUNDS
        wait_until(lambda: count() >= enough or has_ended())

    return kill


@pytest.fixture
def repeat(kill_leader):
    """Return a function that calls each job with 1, 2, 3 and so on, in a thread, during a failover.

    It returns the number of calls.
    """

    def run(*jobs):
        done, stop = [0] * len(jobs), threading.Event()

        def work(position):
            while not stop.is_set():
                jobs[position](done[position] + 1)
                done[position] += 1

        with ThreadPoolExecutor(len(jobs)) as threads:
            futures = [threads.submit(work, position) for position in range(len(jobs))]
            try:
                kill_leader(lambda: min(done), lambda: any(one.done() for one in futures))
            finally:
                stop.set()
            for future in futures:
                future.result()
        return sum(done)

    return run


@pytest.mark.parametrize("protocol", [2, pytest.param(3, marks=pytest.mark.feature("redis"))])
@needs_lua
def test_redis_py_and_its_lock(gateway, repeat, protocol):
    def count_under_lock(_):
        with client.lock("lock", timeout=1_000, sleep=0.005) as lock:
            client.set("locked", int(client.get("locked") or 0) + 1)
            assert lock.extend(10)
            assert lock.reacquire()
            assert lock.owned()
        locked.append(1)
        time.sleep(0.01)  # The lock is not fair.

    def count_in_pipeline(n):
        pipeline = client.pipeline().incr("a")
        add(["a"], client=pipeline)
        assert pipeline.get("a").execute() == [2 * n - 1, 2 * n, b"%d" % (2 * n)]

    def count_with_watch(n):
        def change(pipeline):
            value = int(pipeline.get("b") or 0)
            pipeline.multi()
            pipeline.set("b", value + 1)
            return value + 1

        assert client.transaction(change, "b", value_from_callable=True) == n

    locked = []
    with redis.Redis.from_url(gateway.redis_url, protocol=protocol, **PATIENT) as client:
        add = client.register_script("return redis.call('incr', KEYS[1])")

        repeat(count_under_lock, count_under_lock, count_in_pipeline, count_with_watch)

        assert int(client.get("locked")) == len(locked)
        assert not client.exists("lock")


def use_django_cache(cache, n):
    cache.set("page", {"round": n}, 1_000)
    assert cache.get("page") == {"round": n}
    assert cache.add("count", 0, None) == (n == 1)
    assert cache.incr("count") == n
    cache.set_many({"a": n, "b": [n]}, 1_000)
    assert cache.get_many(["a", "b", "c"]) == {"a": n, "b": [n]}
    assert cache.touch("a", None)
    cache.delete_many(["a", "b"])
    assert not cache.has_key("a")


def test_the_redis_cache_of_django(gateway, repeat):
    cache = RedisCache(gateway.redis_url, {"OPTIONS": PATIENT})

    rounds = repeat(lambda n: use_django_cache(cache, n))

    assert cache.get("count") == rounds
    cache.clear()
    assert cache.get("count") is None


def test_the_tests_of_django_for_its_redis_cache_pass(gateway):
    done = subprocess.run(
        [sys.executable, DJANGO_RUNNER, django_tests(), gateway.redis_url],
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr


def test_django_redis(gateway, repeat, monkeypatch):
    def use(n):
        use_django_cache(cache, n)
        with cache.lock("lock", timeout=1_000):
            cache.set(f"user:{n}", n, 1_000)
        assert 0 < cache.ttl(f"user:{n}") <= 1_000
        assert cache.keys("user:*") == list(cache.iter_keys("user:*")) == [f"user:{n}"]
        assert cache.delete_pattern("user:*") == 1

    defaults = conf.UserSettingsHolder(conf.global_settings)
    monkeypatch.setitem(vars(conf.settings), "_wrapped", defaults)  # `configure` can't be undone
    options = {name.upper(): seconds for name, seconds in PATIENT.items()}
    cache = DjangoRedisCache(f"{gateway.redis_url}/1", {"OPTIONS": options})

    assert repeat(use) == cache.get("count")


def patient_url(gateway):
    return f"{gateway.redis_url}?" + "&".join(f"{name}={value}" for name, value in PATIENT.items())


def test_flask_caching(gateway, repeat):
    app = Flask(__name__)
    config = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": patient_url(gateway)}
    cache = Cache(app, config=config)
    renderings = itertools.count(1)

    @app.get("/")
    @cache.cached(timeout=1_000)
    def page():
        return str(next(renderings))

    def use(n):
        assert [app.test_client().get("/").text for _ in range(2)] == [str(n)] * 2
        assert cache.add("once", n)
        assert not cache.add("once", 0)
        cache.set_many({"a": n, "b": [n]})
        assert cache.get_many("a", "b", "once") == [n, [n], n]
        assert cache.clear()

    assert repeat(use) == next(renderings) - 1


def test_flask_limiter_with_a_fixed_window(gateway, repeat):
    app = Flask(__name__)
    limiter = Limiter(
        lambda: "user",
        app=app,
        storage_uri=gateway.redis_url,
        storage_options=PATIENT,
        strategy="fixed-window",
        headers_enabled=True,
    )

    @app.get("/many")
    @limiter.limit("1000000/day")
    def many():
        return ""

    @app.get("/few")
    @limiter.limit("7/day")
    def few():
        return ""

    def use_many(n):
        assert app.test_client().get("/many").headers["X-RateLimit-Remaining"] == str(10**6 - n)

    def use_few(n):
        assert app.test_client().get("/few").status_code == (200 if n <= 7 else 429)

    repeat(use_many, use_few)


def test_ioredis(gateway, kill_leader):
    arguments = [node_js(), Path(__file__).with_name("ioredis.js"), gateway.redis_url]
    environment = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
    with (
        redis.Redis.from_url(patient_url(gateway)) as client,
        subprocess.Popen(arguments, env=environment, stdout=subprocess.PIPE) as process,
    ):
        try:
            kill_leader(lambda: int(client.get("rounds") or 0), lambda: process.poll() is not None)
            client.set("stop", 1)
            output, _ = process.communicate(timeout=BOUND_S)
        finally:
            process.kill()

        assert process.returncode == 0
        assert client.mget("rounds", "by script", "in multi") == [output.strip()] * 3
