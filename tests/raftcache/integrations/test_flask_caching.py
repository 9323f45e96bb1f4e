"""The backend for Flask-Caching, through the extension."""

from datetime import timedelta

import flask
import flask_caching
import pytest
from cachelib.serializers import JSONSerializer

from raftcache.client import Client
from raftcache.integrations.flask_caching import RaftCache

from .backends import flask_cache


@pytest.mark.slow
def test_a_flask_application_caches_objects_in_the_cluster(node):
    app = flask.Flask(__name__)
    app.config["CACHE_TYPE"] = "raftcache.integrations.flask_caching.RaftCache"
    app.config["CACHE_RAFTCACHE_ENDPOINTS"] = node.endpoint
    cache = flask_caching.Cache(app)
    calls = []

    @cache.memoize(timeout=60)
    def add(one: int, other: int) -> dict[str, int]:
        calls.append((one, other))
        return {"sum": one + other}

    with app.app_context(), Client(node.endpoint) as client:
        assert [add(1, 2), add(1, 2), add(2, 2)] == [{"sum": 3}, {"sum": 3}, {"sum": 4}]
        assert calls == [(1, 2), (2, 2)]
        cache.delete_memoized(add, 1, 2)
        add(1, 2)
        assert calls == [(1, 2), (2, 2), (1, 2)]

        assert cache.set("colour", ("red", None), timeout=0)
        assert cache.get("colour") == ("red", None)
        assert client.get_record("flask_cache_colour").ttl is None
        assert cache.get("nothing") is None
        assert not cache.add("colour", 1)
        assert cache.set_many({"a": 1, "b": 2}) == ["a", "b"]
        assert cache.get_dict("a", "b", "c") == {"a": 1, "b": 2, "c": None}
        assert cache.cache.inc("a", 5) == 6
        assert cache.cache.dec("new") == -1
        assert cache.delete("a")
        assert not cache.has("a")
        assert cache.delete_many("b", "colour") == ["b", "colour"]

        client.set("another", b"stays")
        cache.set_many({str(number): number for number in range(10_001)})
        assert cache.clear() is True
        assert list(client.keys()) == [b"another"]


def test_inc_creates_a_number_with_the_default_timeout(node, client):
    def inc(key, timeout):
        return flask_cache(node.endpoint, CACHE_DEFAULT_TIMEOUT=timeout).cache.inc(key, 2)

    assert [inc("hour", timedelta(hours=1)), inc("forever", 0), inc("never", -1)] == [2, 2, 2]

    assert 3_500 < client.get_record("flask_cache_hour").ttl <= 3_600
    assert client.get_record("flask_cache_forever").ttl is None
    assert client.get("flask_cache_never") is None


def test_the_key_prefix_is_a_text_or_a_function(node, client):
    tenants = iter(["b/", "c/"])
    flask_cache(node.endpoint, CACHE_KEY_PREFIX="a/").set("k", 1)
    cache = flask_cache(node.endpoint, CACHE_KEY_PREFIX=lambda: next(tenants))
    cache.set("k", 1)
    cache.set("k", 1)
    RaftCache(node.endpoint, key_prefix="d/", ignore_delete_many_errors=True).set("k", 1)

    assert list(client.keys()) == [b"a/k", b"b/k", b"c/k", b"d/k"]
    assert RaftCache(node.endpoint).default_timeout == 300


def test_the_serializer_of_the_application_is_used(node, client):
    cache = flask_cache(node.endpoint, CACHE_SERIALIZER=JSONSerializer)

    assert cache.set("a", [1]) is True
    assert (client.get("flask_cache_a"), cache.get("a")) == (b"[1]", [1])
    assert cache.set("a", b"not JSON") is False
    assert not cache.has("a")
    with pytest.raises(TypeError, match="can't convert a bytes"):
        cache.add("a", b"not JSON")
