"""Both clients, the gateway and the command line at the limits of a real cluster."""

import asyncio
import json
import subprocess
import sys
from base64 import b64decode
from contextlib import contextmanager

import pytest
import zmq

from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.testing import RaftCluster
from raftcache.client import AsyncClient, Client, Compacted, Conflict, Get, Set
from raftcache.client.requests import specs
from raftcache.integrations.connection import Connection
from raftcache.integrations.objects import ObjectCache
from tests.support.gateway import Running
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

LARGE = b"\x01" * 12 * 2**20
"""As escaped JSON, it is longer than a frame between two nodes may be."""
SHAPE = "raft: {heartbeat: 100ms, election_timeout: 1s-2s}\nstorage: {durability: os}\n"


def ask_in_json(endpoint, **fields):
    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.linger = 0
        socket.connect(endpoint)
        socket.send_json({**fields, "timeout_ms": 120_000})
        return json.loads(socket.recv_multipart()[-1])


@contextmanager
def running(nodes, limits):
    with TemporaryCluster(nodes, shape=SHAPE, signals=False) as site:
        file = site.folder / "cluster.yaml"
        file.write_text(file.read_text().replace("limits: {", f"limits: {{{limits}, "))
        site.up()
        cluster = RaftCluster(site, site.folder)
        with cluster.client(timeout=BOUND_S) as cache:
            cache.set("version", "1", ttl=60)  # It waits until the version of commands is raised.
        yield cluster


@pytest.fixture(scope="module")
def small_history():
    with running(1, "value: 100KiB, history: 1MiB") as cluster:
        yield cluster


@pytest.fixture
def large_values():
    with running(2, "value: 12MiB, request: 13MiB") as cluster:
        yield cluster


def test_a_large_value_is_read_in_every_way_through_a_follower(large_values):
    follower = large_values.endpoint(large_values.followers[0])

    async def together():
        async with AsyncClient(follower, timeout=BOUND_S) as cache:
            return await asyncio.gather(cache.get("a"), cache.get("a"))

    with (
        Client(follower, timeout=BOUND_S, exactly_once=False) as cache,
        Running([follower]) as gateway,
    ):
        assert cache.get("a") is None  # Now it knows the leader, where a write may take long.
        cache.set("a", LARGE)
        rev = cache.cas("a", LARGE, if_value=LARGE)  # Together they exceed `limits.request`.
        event = cache.watch("a", from_rev=rev, prev=True).next(BOUND_S)
        with pytest.raises(Conflict) as conflict:
            cache.set("a", "new", if_mod_rev=0)
        command = [
            sys.executable,
            "-m",
            "orchestrator.cli",
            "--endpoints",
            follower.removeprefix("tcp://"),
        ]
        found = {
            "get": cache.get("a"),
            "batch": cache.batch([Get("a"), Set("b", "1")])[0].value,
            "txn": cache.txn([], [Get("a")]).results[0].value,
            "items": next(cache.items("a")).value,
            "event": event.value,
            "previous value": event.prev,
            "conflict": conflict.value.value,
            "asyncio": asyncio.run(together())[1],
            "HTTP": gateway.ask("GET", "/api/v1/key/a").body,
            "command line": subprocess.check_output([*command, "get", "a"]).removesuffix(b"\n"),
        }
        assert [way for way, value in found.items() if value != LARGE] == []
        assert cache.cas("a", LARGE, if_value=LARGE[:-1]) is None

    deleted = ask_in_json(follower, op="delete", key="a", prev=True)
    assert deleted["ok"], deleted["message"]
    assert b64decode(deleted.pop("prev")["b64"]) == LARGE
    connection = Connection(follower, BOUND_S)
    with connection.client:
        objects = ObjectCache(connection, "objects:")
        objects.set_many({"a": LARGE[: 5 * 2**20]}, None)
        assert len(objects.get_many(["a", "b"])["a"]) == 5 * 2**20


def change_twice_and_replace_history(cache, key):
    cache.batch([Set(key, "1"), Set(key, "2"), *[Set("page", bytes(100_000))] * 15])


def test_writes_to_other_keys_end_no_watch(small_history):
    async def with_asyncio(cache):
        async with AsyncClient(small_history.endpoints) as client, client.watch("async") as watch:
            change_twice_and_replace_history(cache, "async")
            return [(await watch.next(BOUND_S)).value for _ in range(2)]

    with Client(small_history.endpoints, timeout=BOUND_S) as cache:
        watch = cache.watch(prefix="blocking")
        change_twice_and_replace_history(cache, "blocking")

        assert [watch.next(BOUND_S).value for _ in range(2)] == [b"1", b"2"]
        assert asyncio.run(with_asyncio(cache)) == [b"1", b"2"]


def test_an_iteration_without_a_snapshot_finishes_while_its_keys_change(small_history, monkeypatch):
    monkeypatch.setattr(specs, "PAGE_LIMIT", 1)

    def iterate(cache, **options):
        for key in cache.keys("k", **options):
            change_twice_and_replace_history(cache, "k3")
            yield key

    async def with_asyncio(cache):
        keys = []
        async with AsyncClient(small_history.endpoints, timeout=BOUND_S) as client:
            async for item in client.items("k", snapshot=False):
                keys.append(item.key)
                change_twice_and_replace_history(cache, "k3")
        return keys

    with Client(small_history.endpoints, timeout=BOUND_S) as cache:
        cache.batch([Set(key, "1") for key in ("k1", "k2", "k3")])

        assert list(iterate(cache, snapshot=False)) == [b"k1", b"k2", b"k3"]
        assert asyncio.run(with_asyncio(cache)) == [b"k1", b"k2", b"k3"]
        with pytest.raises(Compacted):
            list(iterate(cache))
