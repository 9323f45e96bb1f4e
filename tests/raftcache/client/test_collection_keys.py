"""The Python clients never mistake a Redis collection for a string."""

import math
from typing import get_args

import pytest

from raftcache.client import (
    Append,
    AsyncNearCache,
    Compare,
    Copy,
    Delete,
    Expire,
    Get,
    Incr,
    IncrFloat,
    NearCache,
    Operation,
    RequestError,
    Set,
    WrongType,
)
from raftcache.integrations.objects import ObjectCache
from tests.support.sample_collections import ACTIONS, write

REFUSED = [Get("k"), Incr("k"), IncrFloat("k", 0.5), Append("k", "x")]
ACCEPTED = [Expire("k", 600), Copy("k", "copy"), Delete("copy"), Set("k", "text")]


@pytest.fixture
def fill(node, variant):
    """Return a function that stores a collection under a key in the client's namespace."""
    prefix = b"" if variant == "plain" else b"shop/"
    return lambda key, kind="list": write(node.ask, prefix + key, kind)


@pytest.mark.completeness
def test_every_operation_has_a_case():
    assert set(map(type, REFUSED + ACCEPTED)) == set(get_args(Operation))


@pytest.mark.slow
def test_calls_on_strings_name_the_type_and_the_others_work(client, fill):
    for name in ACTIONS:
        fill(b"k", name)
        calls = [
            lambda: client.get("k"),
            lambda: client.get("k", local=True),
            lambda: client.get_record("k"),
            lambda: client.get_many(["other", "k"]),
            lambda: client.get_or_set("k", "x"),
            lambda: client.update("k", lambda old: old),
            lambda: client.incr("k"),
            lambda: client.incr_float("k", 0.5),
            lambda: client.append("k", "x"),
        ]
        for call in calls:
            with pytest.raises(WrongType, match=name) as raised:
                call()
            assert raised.value.extra["type"] == name
        assert [type(outcome) for outcome in client.batch(REFUSED)] == [WrongType] * len(REFUSED)
        assert client.exists("k")
        assert client.ttl("k") == math.inf
        assert not client.add("k", "x")

        assert not [done for done in client.batch(ACCEPTED) if isinstance(done, RequestError)]
        assert client.get("k") == b"text"
        assert client.delete("k")


def test_collection_equals_no_value_and_fails_a_transaction_that_reads_it(client, fill):
    fill(b"k")

    assert not client.txn([Compare("k", "value", "=", b"")], [Delete("k")]).succeeded
    with pytest.raises(WrongType, match="list"):
        client.set("k", "x", if_value=b"")
    with pytest.raises(RequestError, match="list"):
        client.txn([], [Set("other", "x"), Get("k")])
    assert client.count() == 1


def test_listings_with_values_leave_collections_out(client, fill):
    client.set_many({"a": "1", "z": "2"})
    for name in ACTIONS:
        fill(name.encode().rjust(6, b"k"), name)

    listed = client.range("", keys_only=True).items
    first = client.range("", after="a", limit=1)

    assert {(item.type, item.length) for item in listed} == {
        ("string", None),
        *((name, 2) for name in ACTIONS),
    }
    assert [item.key for item in first.items] == [b"z"]
    assert {item.key: item.value for item in client.range("").items} == {b"a": b"1", b"z": b"2"}
    assert client.clear() == 2 + len(ACTIONS)


def test_watch_tells_type_and_length_and_goes_on(client, fill):
    start = client.set("a", "1")
    fill(b"k", "hash")
    client.set("k", "text")

    watch = client.wrap(client.watch(prefix="k", from_rev=start, prev=True))
    with watch:
        events = [watch.next(60), watch.next(60)]

    assert [(event.type, event.length, event.value, event.prev) for event in events] == [
        ("hash", 2, None, None),
        ("string", None, b"text", None),
    ]


def test_pipeline_finds_a_collection_but_does_not_read_it(client, fill):
    fill(b"k")
    pipeline = client.wrap(client.pipeline())

    exists, value = pipeline.exists("k"), pipeline.get("k")
    pipeline.send()

    assert exists.result() is True
    with pytest.raises(WrongType, match="list"):
        value.result()


def test_near_cache_forgets_a_key_that_gets_a_collection(client, fill):
    client.set("p/string", "1")
    fill(b"p/old")
    near = client.wrap(
        (AsyncNearCache if client.loop else NearCache)(client.inner, "p/", max_age=600)
    )
    with near:
        near.load()
        assert near.get("p/new") is None

        fill(b"p/new", "set")
        client.set("p/string", "2")
        client.until(lambda: near.get("p/string") == b"2")

        for key, name in (("p/old", "list"), ("p/new", "set")):
            with pytest.raises(WrongType, match=name):
                near.get(key)


def test_cached_function_does_not_take_a_collection_for_its_result(client, store, node):
    double = client.cached(lambda number: 2 * number)
    assert double(2) == 4
    client.until(lambda: len(store.values) == 1 and not store.bound)
    [key] = store.values
    node.ask("delete", key=key)
    write(node.ask, key, "list")

    assert double(2) == 4


def test_web_backends_name_the_type_and_can_replace_the_key(node):
    objects = ObjectCache(node.endpoint, "")
    write(node.ask, b"k", "set")

    for call in (
        objects.get,
        lambda key: objects.get_many([key]),
        lambda key: objects.incr(key, 1),
    ):
        with pytest.raises(WrongType, match="set"):
            call("k")
    assert objects.set("k", 1, None)
    assert objects.get("k") == 1
