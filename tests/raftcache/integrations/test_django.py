"""The backend for Django passes Django's own tests."""

import asyncio
import itertools
import json
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from raftcache.integrations.django import RaftCache
from tests.support.paths import ROOT
from tests.support.programs import DJANGO_RUNNER, django_tests

pytest_plugins = ["orchestrator.testing"]
LARGE = b"x" * 2**20


@pytest.mark.processes
@pytest.mark.raft_cluster(nodes=1)
def test_the_tests_of_django_pass(raft_cluster):
    endpoints = ",".join(raft_cluster.endpoints)
    done = subprocess.run(
        [sys.executable, DJANGO_RUNNER, django_tests(), endpoints],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr


def test_coroutines_add_to_the_same_integer_atomically(node, client):
    async def visit() -> list[int]:
        await cache.aset("visits", 0, timeout=None)
        return await asyncio.gather(*(cache.aincr("visits") for _ in range(20)))

    cache = RaftCache(node.endpoint, {"TIMEOUT": 60})

    assert sorted(asyncio.run(visit())) == list(range(1, 21))
    assert client.get_record("django::1:visits").ttl is None


@pytest.fixture
def cache(node):
    return RaftCache(node.endpoint, {})


def call(cache, kind, method, *arguments, **options):
    """Call a method, or its asynchronous variant."""
    if kind == "sync":
        return getattr(cache, method)(*arguments, **options)
    return asyncio.run(getattr(cache, f"a{method}")(*arguments, **options))


BOTH_KINDS = pytest.mark.parametrize("kind", ["sync", "async"])


@BOTH_KINDS
def test_every_method_uses_the_version_and_the_timeout(cache, client, kind):
    def second(method, *arguments):
        return call(cache, kind, method, *arguments, version=2)

    cache.set_many(dict.fromkeys("abcde", "first"))
    second("set", "a", 1, 1_000)
    assert second("add", "b", None, 1_000) is True
    assert second("set_many", {"c": 3, "large": LARGE}, 1_000) == ["large"]
    assert second("get_or_set", "d", lambda: 4, 1_000) == second("get_or_set", "d", 5) == 4
    assert all(900 < client.get_record(f"django::2:{key}").ttl <= 1_000 for key in "abcd")
    assert (second("incr", "a"), second("incr", "a", 5), second("decr", "a")) == (2, 7, 6)
    assert second("get_many", iter("abe")) == {"a": 6, "b": None}
    assert (second("get", "b", 0), second("get", "e", 0)) == (None, 0)
    assert (second("has_key", "b"), second("has_key", "e")) == (True, False)
    assert (second("touch", "a", None), second("touch", "e")) == (True, False)
    assert client.get_record("django::2:a").ttl is None
    assert second("touch", "a", 0) is True
    assert (second("delete", "b"), second("delete", "e")) == (True, False)
    second("delete_many", iter("cd"))
    for delta in (1, 0.5):
        with pytest.raises(ValueError, match="Key 'e' not found"):
            second("incr", "e", delta)

    assert client.count("django::2:") == 0
    assert cache.get_many("abcde") == dict.fromkeys("abcde", "first")


@BOTH_KINDS
def test_get_or_set_returns_a_value_that_is_too_large(cache, kind, caplog):
    assert call(cache, kind, "get_or_set", "page", LARGE) == LARGE
    assert "':1:page' was not stored" in caplog.text


@BOTH_KINDS
def test_get_or_set_returns_the_value_that_was_added_first(cache, kind):
    assert call(cache, kind, "get_or_set", "a", lambda: cache.set("a", "first")) == "first"


@BOTH_KINDS
def test_get_or_set_replaces_an_unreadable_value(cache, client, kind):
    client.set("django::2:a", "no pickle")
    assert call(cache, kind, "add", "a", "added", version=2) is False

    assert call(cache, kind, "get_or_set", "a", "new", 1_000, version=2) == "new"

    assert cache.get("a", version=2) == "new"
    assert 900 < client.get_record("django::2:a").ttl <= 1_000


@BOTH_KINDS
@pytest.mark.parametrize("moment", range(3), ids=["first read", "second read", "computation"])
def test_get_or_set_keeps_what_has_replaced_an_unreadable_value(node, client, kind, moment):
    moments = itertools.count()

    def convert(data=b"1"):
        if next(moments) == moment:
            client.set("django::1:a", "2")
        return int(data)

    serializer = SimpleNamespace(dumps=str, loads=convert)
    cache = RaftCache(node.endpoint, {"OPTIONS": {"serializer": serializer}})
    client.set("django::1:a", "no number")

    assert call(cache, kind, "get_or_set", "a", convert) == cache.get("a") == 2


@pytest.mark.parametrize("key_prefix", ["", "shop"])
def test_clear_deletes_all_versions_of_its_key_prefix_only(node, client, key_prefix):
    cache, logins = (
        RaftCache(node.endpoint, {"KEY_PREFIX": name}) for name in (key_prefix, "shop-logins")
    )
    for version in (1, 2, "text"):
        cache.set("a", 1, version=version)
    logins.set("a", 1)

    cache.clear()

    assert list(client.keys()) == [b"django:shop-logins:1:a"]


def test_clear_deletes_the_whole_prefix_if_keys_are_made_differently(node, client):
    class Subclass(RaftCache):
        def make_key(self, key, version=None):
            return f"{version}/{key}"

    params = {"OPTIONS": {"prefix": "shop:"}}
    client.set("django::1:a", b"1")
    for cache in (
        RaftCache(node.endpoint, {**params, "KEY_FUNCTION": lambda key, *_: key}),
        Subclass(node.endpoint, params),
    ):
        cache.set("a", 1)
        assert client.count("shop:") == 1
        cache.clear()
        assert list(client.keys()) == [b"django::1:a"]


class Json:
    """A serializer."""

    dumps = staticmethod(json.dumps)
    loads = staticmethod(json.loads)


@pytest.mark.parametrize("serializer", [Json, Json(), f"{__name__}.Json"])
def test_the_serializer_is_a_class_an_object_or_a_name(node, client, serializer):
    cache = RaftCache(node.endpoint, {"OPTIONS": {"serializer": serializer}})

    cache.set_many({"a": [1], "n": 1})

    assert client.get("django::1:a") == b"[1]"
    assert (cache.get("a"), cache.incr("n")) == ([1], 2)


def test_incr_uses_the_serializer_even_if_its_output_looks_like_a_number(node):
    class Hexadecimal:
        dumps = staticmethod("{:x}".format)
        loads = staticmethod(lambda data: int(data, 16))

    cache = RaftCache(node.endpoint, {"OPTIONS": {"serializer": Hexadecimal}})
    cache.set("n", 16)

    assert cache.incr("n") == cache.get("n") == 17
