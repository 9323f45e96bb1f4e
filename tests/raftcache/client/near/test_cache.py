"""Near caches of both clients, with the real server."""

import asyncio
import copy
import gc
import inspect
import math
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import (
    AsyncClient,
    AsyncNearCache,
    Client,
    Conflict,
    NearCache,
    RequestError,
    Set,
    Undecodable,
    recipes,
)
from raftcache.client.near import background, reads
from tests.raftcache.client.forking import fork_in_c, in_child
from tests.support.fake_node import refusal
from tests.support.waiting import BOUND_S, wait_until

BLOCKING = pytest.mark.parametrize(("kind", "variant"), [("sync", "namespace")])
LONG = 600
NOWHERE = "tcp://127.0.0.1:1"


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(reads, "CATCH_UP_S", 60)


@pytest.fixture
def other(node):
    """Another client of the same keys."""
    with Client(node.endpoint, timeout=BOUND_S) as client:
        yield client


@pytest.fixture
def writer(other, variant):
    return other if variant == "plain" else other.namespace("shop/")


@pytest.fixture
def unwatched(monkeypatch):
    """No background thread works, as if the watch were slow."""
    monkeypatch.setattr(background.Background, "wake", lambda _self: None)


def near_cache(client, prefix="p/", **options):
    kind = AsyncNearCache if client.loop else NearCache
    return client.wrap(kind(client.inner, prefix, **{"max_age": LONG, **options}))


def threads():
    return {thread for thread in threading.enumerate() if "raftcache-near" in thread.name}


def hit(near, key):
    """Return the value of a key once it is read from memory."""

    def read():
        before, value = near.stats().hits, near.get(key)
        return near.stats().hits > before and [value]

    return near.until(read)[0]


def test_repeated_reads_come_from_memory_and_follow_changes(client, writer):
    writer.set("p/a", "1")
    near = near_cache(client)
    assert [near.get("p/a"), near.get(b"p/a"), near.get("p/b")] == [b"1", b"1", None]
    assert near.get("p/b", "default") == near.get("p/c", default="default") == "default"
    assert (near.stats().hits, near.stats().misses, near.stats().entries) == (2, 3, 3)

    writer.set("p/a", "2")
    near.until(lambda: near.get("p/a") == b"2")
    writer.delete("p/a")
    near.until(lambda: near.get("p/a") is None)
    assert near.stats().misses == 3
    writer.set("p/b", "")
    near.until(lambda: near.get("p/b", "default") == b"")


WRITES = {
    "set": (lambda near: near.set("p/a", "2"), b"2"),
    "write": (lambda near: near.write(key="p/a", value="2"), b"2"),
    "cas": (lambda near: near.cas("p/a", "2", if_value="1"), b"2"),
    "delete": (lambda near: near.delete("p/a"), None),
    "delete_range": (lambda near: near.delete_range("p/"), None),
    "incr": (lambda near: near.incr("p/a"), b"2"),
    "incr_float": (lambda near: near.incr_float("p/a", 0.5), b"1.5"),
    "append": (lambda near: near.append("p/a", "2"), b"12"),
    "copy": (lambda near: near.copy("p/a", "p/b", move=True), None),
    "expire": (lambda near: near.expire("p/a", LONG), b"1"),
    "batch": (lambda near: near.batch([Set("p/a", "2")]), b"2"),
    "txn": (lambda near: near.txn(then=[Set("p/a", "2")]), b"2"),
    "add": (lambda near: near.add("p/a", "2"), b"1"),
    "update": (lambda near: near.update("p/a", lambda old: old + b"2"), b"12"),
    "set_many": (lambda near: near.set_many({"p/a": "2"}), b"2"),
    "delete_many": (lambda near: near.delete_many(["p/a"]), None),
}


@pytest.mark.slow
def test_each_write_is_seen_at_once(client, writer, unwatched):
    near = near_cache(client)
    methods = {name for name in dir(type(near.inner)) if not name.startswith("_")}
    assert methods == {*WRITES, "get", "load", "stats", "close"}
    for write, expected in WRITES.values():
        near.set("p/a", "1")
        assert hit(near, "p/a") == b"1"
        write(near)
        assert near.get("p/a") == expected

    hit(near, "p/a")
    writer.set("p/a", "theirs")
    with pytest.raises(Conflict):
        near.set("p/a", "3", if_value="2")
    assert near.get("p/a") == b"theirs"


def test_callers_get_values_of_their_own(connect, writer):
    writer.batch([Set("p/list", "[1]"), Set("p/null", "null"), Set("p/bad", "{")])
    client = connect(codec="json")
    near = near_cache(client)
    for _ in range(3):
        value = near.get("p/list")
        assert value == [1]
        value.append(2)
        assert near.get("p/null", "default") is None
        with pytest.raises(Undecodable):
            near.get("p/bad")


@pytest.mark.parametrize("variant", ["plain"])
def test_load_fills_all_keys_also_beyond_the_size_of_a_reply(client, writer):
    values = {b"p/%d" % n: b"x" * (2**20 if n < 6 else 1) for n in range(1_100)}
    with writer.pipeline() as pipe:
        for key, value in values.items():
            pipe.set(key, value)
    near = near_cache(client)
    near.load()
    assert all(near.get(key) == value for key, value in values.items())
    assert near.stats().misses == 0
    near = near_cache(client, max_entries=10)
    near.load()
    assert near.stats().entries == 10


@BLOCKING
def test_expired_key_disappears(client, writer):
    near = near_cache(client)
    writer.set("p/a", "1", ttl=LONG)
    assert hit(near, "p/a") == b"1"
    writer.expire("p/a", 0.01)
    near.until(lambda: near.get("p/a") is None)


@BLOCKING
def test_reads_from_memory_reach_the_cluster_as_reads(client, writer, monkeypatch):
    """So they restart a sliding time to live, and count as use for eviction."""
    writer.batch(
        [Set("p/hot", "1"), Set("p/cold", "1"), Set("p/cart", "1", ttl=LONG, sliding=True)]
    )
    sent, send = [], background._Renewals._send_step

    def note(self, step):
        reply = send(self, step)
        sent.extend(get.get("key") for get in step.spec.fields.get("ops", [step.spec.fields]))
        return reply

    monkeypatch.setattr(background._Renewals, "_send_step", note)
    near = near_cache(client)
    near.load()
    near.until(lambda: near.get("p/hot") and near.get("p/cart") and b"shop/p/hot" in sent)
    near.until(lambda: b"shop/p/cart" in sent)
    assert b"shop/p/cold" not in sent


@BLOCKING
@pytest.mark.slow
def test_only_the_watch_continues_while_nobody_reads(client, node, monkeypatch):
    def ops():
        return ["held" if one.get("wait_ms") else one["op"] for one in list(node.requests)]

    monkeypatch.setattr(background, "HOLD_MS", 20)
    near = near_cache(client, max_age=0.025)
    near.until(lambda: near.get("p/a") or "range" in ops())
    near.until(lambda: ops()[-4:] == ["held"] * 4)


@pytest.mark.parametrize("variant", ["plain"])
def test_read_fails_without_a_proof_and_recovers(client, node, writer):
    writer.set("p/a", "1")
    near = near_cache(client, max_age=0.05)
    assert near.get("p/a") == b"1"
    node.edit = lambda _request, _reply: refusal("no_leader")
    near.wait(0.05)
    with pytest.raises(RequestError):
        near.get("p/a", timeout=0.1)
    node.edit = lambda _request, reply: reply
    assert near.get("p/a") == b"1"


@pytest.mark.slow
@BLOCKING
def test_threads_never_read_an_older_state_than_before(client, writer):
    writer.txn(then=[Set("p/a", "0"), Set("p/b", "0")])

    def read(near):
        seen = [0]

        def has_seen_the_last_write():
            for key in ("p/a", "p/b"):
                seen.append(int(near.get(key)))
                assert seen[-1] >= seen[-2]
            return seen[-1] == 50

        wait_until(has_seen_the_last_write, pause_s=0.0005)

    near = near_cache(client, max_entries=2)
    with ThreadPoolExecutor() as pool:
        readers = [pool.submit(read, near.inner) for _ in range(4)]
        for number in range(1, 51):
            writer.txn(then=[Set("p/a", str(number)), Set("p/b", str(number))])
            near.get(f"p/{number}")
        for reader in readers:
            reader.result()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("fork", [os.fork, fork_in_c])
@BLOCKING
def test_child_process_has_entries_and_a_watch_of_its_own(fork, client, writer, monkeypatch):
    writer.set("p/a", "1")
    near = near_cache(client)
    with monkeypatch.context() as patch:
        patch.setattr(background.Background, "wake", lambda _self: None)
        hit(near, "p/a")
    writer.set("p/a", "2")

    def work():
        assert (near.get("p/a"), near.stats().hits) == (b"2", 0)
        client.set("p/a", "3")
        near.until(lambda: near.get("p/a") == b"3")

    in_child(fork, work)


@pytest.mark.parametrize("closed", ["near cache", "client"])
def test_closing_ends_the_threads_and_the_reads(closed, client):
    before = threads()
    near = near_cache(client)
    assert threads() <= before
    hit(near, "p/a")
    (client.wrap(client._root) if closed == "client" else near).close()
    assert threads() <= before
    with pytest.raises(ValueError, match="is closed"):
        near.get("p/a")


def test_dropped_near_cache_ends_its_threads(other):
    before = threads()
    NearCache(other, "p/").get("p/a")
    gc.collect()
    for thread in threads() - before:
        thread.join()


def test_near_cache_continues_when_its_client_opens_again_in_another_loop(node, other):
    client = AsyncClient(node.endpoint, timeout=60)
    near = AsyncNearCache(client, "p/", max_age=LONG)

    async def read():
        async with client:
            return [await near.get("p/a"), await near.get("p/a")]

    for value in (b"1", b"2"):
        other.set("p/a", value)
        assert asyncio.run(read()) == [value, value]
    assert near.stats().hits == 2


def test_cached_function_answers_from_memory_until_it_is_invalidated(client, writer):
    calls = []

    def compute(argument):
        calls.append(argument)
        return [len(calls)]

    near = near_cache(client, "cached/")
    function = client.cached(compute, key=str, near=near.inner)
    client.until(lambda: function(1).pop() == 1 and near.stats().hits > 3)
    misses = near.stats().misses
    assert (function(1), near.stats().misses) == ([1], misses)

    function.invalidate(1)
    assert function(1) == [2]
    writer.delete_range("cached/")
    client.until(lambda: function(1) == [3])


def test_cached_function_does_not_return_a_stale_result_from_memory(client, writer):
    results = iter(range(10))
    before = threads()
    function = client.cached(lambda _: next(results), key=str, near=True, stale=10 * LONG)
    assert function(1) == 0
    assert threads() - before
    for key in writer.keys("cached/"):
        writer.set(key, b"\0", ttl=9 * LONG)
    client.until(lambda: function(1) == 1)


@pytest.mark.parametrize(
    ("error", "options"),
    [
        *((ValueError, {"max_age": age}) for age in (0, -1, math.nan, math.inf)),
        (TypeError, {"max_age": "1s"}),
        (ValueError, {"max_entries": 0}),
        (ValueError, {"max_bytes": 0}),
        (TypeError, {"max_bytes": "1MB"}),
    ],
)
def test_wrong_limit_is_refused(error, options):
    with Client(NOWHERE) as client, pytest.raises(error, match=next(iter(options))):
        NearCache(client, "p/", **options)


def test_wrong_use_is_refused_with_advice():
    with Client(NOWHERE) as client:
        near = NearCache(client, "p/")
        for call in (near.get, near.delete):
            with pytest.raises(ValueError, match="pass the whole key"):
                call("a")
        with pytest.raises(TypeError, match="use NearCache"):
            AsyncNearCache(client, "p/")
        with pytest.raises(TypeError, match="can't be copied"):
            copy.copy(near)
        with pytest.raises(ValueError, match="the prefix cached/"):
            recipes.cached(client, ttl=1, near=near)(len)
        with pytest.raises(TypeError, match="True, False or a near cache"):
            recipes.cached(client, ttl=1, near=0.5)(len)


def test_both_near_caches_have_the_same_signatures():
    for name in ("get", "load", *WRITES):
        methods = getattr(NearCache, name), getattr(AsyncNearCache, name)
        assert inspect.signature(methods[0]) == inspect.signature(methods[1])
