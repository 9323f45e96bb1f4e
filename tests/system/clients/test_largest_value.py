"""The largest value of the shipped cluster.yaml works through every client, on three nodes."""

import base64
import json
import random
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest
import redis

from orchestrator.hosting.config.example import example
from raftcache.client import Client, NearCache
from raftcache.errors import TooLarge
from raftcache.settings import MIB
from tests.support.redis_gateway import RedisGateway
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

NAMES_SETTING = r"limits\.value"


@pytest.fixture(scope="module")
def value():
    return random.Random(1).randbytes(8 * MIB)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    yaml = example().replace("base_port: 7400", "base_port: auto")
    yaml = yaml.replace("durability: fsync", "durability: os")
    # On an overloaded host, copying the value can take longer than the default timeout.
    yaml = yaml.replace("election_timeout: 150ms-300ms", "election_timeout: 2s-4s")
    with cluster_in(tmp_path_factory.mktemp("running"), yaml) as shell:
        yield shell


@pytest.fixture(scope="module")
def addresses(running):
    return running.document("up")


@pytest.fixture
def jobs(addresses):
    url = addresses["gateway"]["redis"]
    with redis.Redis.from_url(url, db=15, socket_timeout=BOUND_S) as client:
        yield client
        client.flushdb()


def test_native_client_with_a_watch_and_a_near_cache(addresses, value):
    with (
        Client(addresses["endpoints"], timeout=BOUND_S) as client,
        NearCache(client, "native") as near,
        client.watch("native") as watch,
    ):
        assert near.get("native") is None
        client.set("native", value)

        assert watch.next(timeout=BOUND_S).value == value
        wait_until(lambda: near.get("native") == value, "the near cache has the value")
        with pytest.raises(TooLarge, match=NAMES_SETTING):
            client.set("native", value + b"x")


def test_http_transaction_compares_and_replaces_the_value(addresses, value):
    def in_json(data):
        return {"b64": base64.b64encode(data).decode()}

    def ask(port, method, path, body=None):
        with closing(HTTPConnection("127.0.0.1", port, timeout=BOUND_S)) as connection:
            connection.request(method, f"/api/v1/{path}", body)
            return connection.getresponse().read()

    def replace_with(port, new):
        compare = {"key": "http", "field": "value", "cmp": "=", "to": in_json(value)}
        write = {"op": "set", "key": "http", "value": in_json(new)}
        return ask(port, "POST", "txn", json.dumps({"compare": [compare], "then": [write]}))

    refusal = replace_with(urlsplit(addresses["gateway"]["url"]).port, value + b"x")
    assert b"limits.value" in refusal

    # The cluster's own gateway has a fixed timeout, which an overloaded host can exceed.
    with RedisGateway(addresses["endpoints"], value_bytes=len(value)) as gateway:
        ask(gateway.port, "PUT", "key/http", value)

        assert b'"succeeded":true' in replace_with(gateway.port, value[::-1])
        assert ask(gateway.port, "GET", "key/http") == value[::-1]


@pytest.mark.parametrize(
    ("write", "read"),
    [
        ("SET k", lambda jobs: jobs.get("k")),
        ("RPUSH k", lambda jobs: jobs.blpop("k")[1]),
        ("HSET k f", lambda jobs: jobs.hgetall("k")[b"f"]),
        ("SADD k", lambda jobs: jobs.spop("k")),
        ("ZADD k 1", lambda jobs: jobs.bzpopmin("k")[1]),
        ("XADD k * f", lambda jobs: jobs.xrange("k")[0][1][b"f"]),
        (
            "EVAL redis.call('XADD','k','*','f',ARGV[1]) 0",
            lambda jobs: jobs.xrange("k")[0][1][b"f"],
        ),
    ],
    ids=["string", "list", "hash", "set", "zset", "stream", "script"],
)
def test_redis_type_with_export_and_import(running, jobs, value, write, read):
    with pytest.raises(redis.ResponseError, match=NAMES_SETTING):
        jobs.execute_command(*write.split(), value + b"x")
    jobs.execute_command(*write.split(), value)

    running.document("export", "keys.jsonl", "--prefix", "redis/15/", "--force")
    jobs.flushdb()
    running.document("import", "keys.jsonl")

    assert read(jobs) == value


def test_redis_message(jobs, value):
    with jobs.pubsub() as subscriber:
        subscriber.subscribe("results")
        assert subscriber.get_message(timeout=BOUND_S)["type"] == "subscribe"

        jobs.publish("results", value)

        assert subscriber.get_message(timeout=BOUND_S)["data"] == value
