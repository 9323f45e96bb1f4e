"""Many near caches of one client share its threads, and keep their own limits and guarantees."""

import pytest

from raftcache.client import AsyncNearCache, Client, NearCache
from raftcache.client.near import reads
from raftcache.client.near.memory import Memory
from tests.support.fake_node import refusal
from tests.support.node_scripts import what_is_open
from tests.support.waiting import BOUND_S

NAMESPACE = pytest.mark.parametrize("variant", ["namespace"])


@pytest.fixture
def writer(node):
    with Client(node.endpoint, timeout=BOUND_S) as client:
        client.set("connected", "")
        yield client.namespace("shop/")


def near_cache(client, prefix, **options):
    kind = AsyncNearCache if client.loop else NearCache
    return client.wrap(kind(client.inner, prefix, **{"max_age": 600, **options}))


def held_prefixes(node):
    return {request["prefix"] for request in list(node.requests) if request.get("wait_ms")}


@pytest.mark.slow
@NAMESPACE
def test_many_objects_need_as_many_threads_and_descriptors_as_one(client, writer, node):
    before, caches, functions = len(what_is_open()), [], []
    for number in range(40):
        view = client.wrap(client.namespace(f"{number}/"))
        caches.append(near_cache(view, "p/"))
        caches[-1].get("p/a")
        view.recipe("Lock", "l").acquire()
        view.recipe("WorkQueue", "q").put("job")
        space = {}
        exec(f"def f(_): return {number}", space)  # noqa: S102 - a function with its own code
        functions.append(view.cached(space["f"], key=str, near=True))
        assert functions[-1](0) == number
    client.until(lambda: len(held_prefixes(node)) == 80)
    assert len(what_is_open()) - before < 30

    writer.set_many({f"{number}/p/a": "new" for number in range(40)})
    client.until(lambda: all(near.get("p/a") == b"new" for near in caches))


@NAMESPACE
def test_each_keeps_its_limits_and_outlives_the_others(client, writer):
    small, large = near_cache(client, "p/", max_entries=2), near_cache(client, "p/")
    for key in ("p/a", "p/b", "p/c"):
        assert small.get(key) is large.get(key) is None
    assert (small.stats().entries, large.stats().entries) == (2, 3)

    small.close()
    writer.set("p/a", "1")
    client.until(lambda: large.get("p/a") == b"1")
    writer.clear()
    client.until(lambda: large.get("p/a") is None)
    large.close()

    again = near_cache(client, "p/")
    assert again.get("p/a") is None
    writer.set("p/a", "2")
    client.until(lambda: again.get("p/a") == b"2")


@NAMESPACE
def test_caches_of_many_functions_share_a_watch_and_a_proof(client, writer, node):
    keys = [f"cached/{number}/a" for number in range(reads.FUNCTION_WATCHES_MAX + 1)]
    caches = {key: near_cache(client, key[:-1]) for key in keys}
    writer.set_many({key: key for key in keys})
    client.until(
        lambda: (
            [near.get(key).decode() for key, near in caches.items()] == keys
            and any(len(one.get("ops", ())) == len(keys) for one in list(node.requests))
            and b"shop/cached/" in held_prefixes(node)
        )
    )
    for key in keys:
        writer.set(key, key * 2)
    client.until(lambda: all(near.get(key).decode() == key * 2 for key, near in caches.items()))


def test_only_equal_prefixes_and_many_functions_share_a_watch():
    def sizes(*prefixes):
        return sorted(map(len, reads.groups(Memory(one, 1, 1, 1) for one in prefixes)))

    functions = [b"cached/%d/" % number for number in range(reads.FUNCTION_WATCHES_MAX + 1)]
    assert sizes(b"", b"a", b"a", b"ab", *functions[1:]) == [1] * (len(functions) + 1) + [2]
    assert sizes(b"shop/cached/f/", *functions) == [1, len(functions)]


@pytest.mark.parametrize(("kind", "variant"), [("sync", "namespace")])
@pytest.mark.parametrize("trouble", ["no_leader", "compacted", "lost connection"])
def test_all_watches_continue_after_a_failure(client, writer, node, trouble):
    caches, script, failed = {p: near_cache(client, p) for p in "ab"}, node._script, []

    def fail_once(_node, request):
        if failed or not request.get("wait_ms"):
            return script(node, request)
        failed.append(request)
        return node.disconnect() if trouble == "lost connection" else refusal(trouble, oldest=1)

    node._script = fail_once
    assert [near.get(key) for key, near in caches.items()] == [None, None]
    client.until(lambda: failed)
    writer.set_many({"a": "1", "b": "1"})
    client.until(lambda: all(near.get(key) == b"1" for key, near in caches.items()))
