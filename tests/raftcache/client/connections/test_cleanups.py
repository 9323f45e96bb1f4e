"""Keys that a blocking client deletes in the background, because a recipe could not."""

import threading
import time

from raftcache.client import Client, Delete
from raftcache.client.connections.blocking import driver_pool
from raftcache.client.requests.steps import REQUESTS
from tests.support.fake_node import refusal
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore, refusing
from tests.support.waiting import wait_until


def abandon(client, *operations):
    client._delete_later(client.session(), REQUESTS.batch(operations))


def batches(store):
    """Return the keys of each batch, without repetitions of a request."""
    sent = [request["ops"] for request in store.requests if request["op"] == "batch"]
    return list({ops[0]["seq"]: [one["key"] for one in ops] for ops in sent}.values())


def test_deletions_that_wait_are_sent_in_one_batch():
    """One by one, a busy cluster would delete them more slowly than they are abandoned."""
    store, keys = MemoryStore(), [b"%d" % number for number in range(200)]
    is_asked, may_answer = threading.Event(), threading.Event()

    def hold(_node, request):
        if request["op"] == "batch":
            is_asked.set()
            may_answer.wait(60)

    with serving(store) as nodes, Client(nodes[0].endpoint, timeout=60, session_ttl=600) as client:
        for key in keys:
            client.set(key, "v")
        store.trouble = hold
        abandon(client, Delete(keys[0]))
        is_asked.wait()
        for key in keys[1:]:
            abandon(client, Delete("mark", if_value=key), Delete(key))
        may_answer.set()
        wait_until(lambda: not store.values)
    assert any(set(keys[1:]) <= set(batch) for batch in batches(store))


def test_deletions_continue_although_each_write_is_slow():
    store = MemoryStore()
    with serving(store) as nodes, Client(nodes[0].endpoint, timeout=60, session_ttl=600) as client:
        client.set("a", "v")
        client.set("b", "v")
        seen = set()

        def delay(_node, request):
            if request["op"] == "batch" and request["ops"][0]["seq"] not in seen:
                seen.add(request["ops"][0]["seq"])
                time.sleep(0.3)

        store.trouble = delay
        for key in (b"a", b"b"):
            abandon(client, Delete(key))
            wait_until(lambda key=key: key not in store.values)


def test_failed_deletion_is_repeated_and_delays_no_other():
    store, refused = MemoryStore(), {b"b"}
    with serving(store) as nodes, Client(nodes[0].endpoint, timeout=60, session_ttl=600) as client:
        for key in "abc":
            client.set(key, "v")
        store.refuse = refusing(
            store, lambda op: refusal("no_space") if op.get("key") in refused else None
        )
        for key in "abc":
            abandon(client, Delete("mark", if_value=key), Delete(key))
        wait_until(lambda: list(store.values) == [b"b"])
        refused.clear()
        wait_until(lambda: not store.values)


def test_call_does_not_wait_for_an_unanswered_deletion(monkeypatch):
    monkeypatch.setattr(driver_pool, "_CLEANUP_MS", 1e9)
    store, is_asked = MemoryStore(), threading.Event()
    store.trouble = lambda _node, request: request["op"] == "batch" and not is_asked.set()
    with serving(store) as nodes, Client(nodes[0].endpoint, timeout=60, session_ttl=600) as client:
        abandon(client, Delete("k"))
        is_asked.wait()
        client.ping(nodes[0].endpoint)
        assert client.incr("n") == 1
