"""What the backends for Django and Flask-Caching have in common, with the real server."""

import hashlib
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal

import pytest

from raftcache.client import Client, OverQuota, TooLarge
from raftcache.client.requests.durations import TTL_S_MAX
from raftcache.integrations.objects import ObjectCache, seconds_of

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.filterwarnings("ignore:Cache key")
MIB = 2**20


def ttl_of(cache, client, key):
    return client.get_record(cache.prefix + key).ttl


@pytest.mark.parametrize("size", [MIB, 5 * MIB], ids=["value limit", "request limit"])
def test_a_value_that_is_too_large_deletes_the_old_one_and_is_logged(cache, size, caplog):
    cache.set("page", "old")

    assert cache.set("page", b"x" * size) is (None if cache.is_django else False)

    assert not cache.has("page")
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert "page' was not stored: " in record.getMessage()


def test_set_many_stores_the_other_values_and_reports_the_failures(cache):
    values = {"a": 1, "b": b"x" * MIB, "c": 3, "d": b"x" * 5 * MIB, "e": 5}
    cache.set_many(dict.fromkeys(values, "old"))

    assert cache.failures_of_set_many(values) == ["b", "d"]

    assert cache.get_many(values) == {"a": 1, "c": 3, "e": 5}


@pytest.mark.parametrize("node", [{"cache_bytes": 4 * MIB}], indirect=True)
@pytest.mark.slow
def test_a_full_cache_deletes_the_old_value_but_add_and_incr_raise(cache, client):
    forever = None if cache.is_django else 0
    cache.set_many({"a": "old", "b": "old", "number": 1}, forever)
    for size in (100_000, 1_000):
        with suppress(OverQuota):
            for number in range(10_000):
                client.set(f"{size}/{number}", b"x" * size)

    with pytest.raises(OverQuota):
        cache.add("new", b"x" * 100_000)
    with pytest.raises(OverQuota):
        cache.inc("number", 1 << 800_000)
    assert not cache.set("a", b"x" * 100_000)
    assert cache.failures_of_set_many({"b": b"x" * 100_000}) == ["b"]

    assert cache.get_many(["a", "b", "number"]) == {"number": 1}


def test_an_object_cache_can_be_created_from_endpoints(node):
    objects = ObjectCache([node.endpoint], "objects:")

    assert objects.set("a", {1}, None)
    assert ObjectCache(node.endpoint, "objects:").get("a") == {1}


def test_add_raises_for_a_value_that_is_too_large(cache):
    with pytest.raises(TooLarge):
        cache.add("page", b"x" * MIB)


def test_a_value_that_cannot_be_pickled_raises_and_deletes_the_old_one(cache):
    class Unpicklable:
        def __reduce__(self):
            raise pickle.PicklingError

    cache.set("a", "old")

    with pytest.raises(pickle.PicklingError):
        cache.set("a", Unpicklable())

    assert not cache.has("a")


def test_a_value_that_cannot_be_unpickled_is_a_miss(cache, client, caplog):
    client.set(cache.prefix + "a", b"cremoved_module\nClass\n.")

    assert cache.get("a") is None
    assert cache.get_many(["a"]) == {}
    assert "a' can't be read: ModuleNotFoundError" in caplog.text


def test_the_log_omits_the_end_of_a_long_key(cache, caplog):
    cache.set("django.contrib.sessions.cache" + "0123456789" * 2 + "secret", b"x" * MIB)

    assert "sessions.cache" in caplog.text
    assert "secret" not in caplog.text


def test_long_keys_work_in_every_method(cache, client):
    one, other = ("ü" * 5_000 + end for end in "12")

    assert cache.add(one, 1)
    assert cache.failures_of_set_many({other: 10}) == []
    assert (cache.inc(one), cache.get(one), cache.has(one)) == (2, 2, True)
    assert cache.get_many([one, other]) == {one: 2, other: 10}
    assert cache.delete(one)
    assert cache.get_many([one, other]) == {other: 10}
    cache.delete_many([other])
    assert client.count() == 0
    cache.set(one, 1)
    cache.clear()
    assert client.count() == 0


def test_keys_of_up_to_1024_bytes_are_stored_unchanged(cache, client):
    key = "k" * (1_024 - len(cache.prefix))

    cache.set_many({key: 1, key + "k": 2})

    assert client.get(cache.prefix + key) == b"1"
    name = f"{cache.prefix}{key}k".encode()
    assert client.get(name[:959] + b"\xff" + hashlib.sha256(name).hexdigest().encode()) == b"2"


@pytest.mark.parametrize("number", [-(2**63) - 1, -(2**63), 2**63 - 1, 2**63])
def test_integers_of_64_bits_are_stored_as_decimal_numbers(cache, client, number):
    cache.set("n", number)

    assert (client.get(cache.prefix + "n") == b"%d" % number) == (-(2**63) <= number < 2**63)


def test_the_cluster_adds_integers_without_a_read_by_the_backend(cache, monkeypatch):
    cache.set("n", 1)
    monkeypatch.setattr(Client, "get_record", lambda *_: pytest.fail("the value was read"))

    assert cache.inc("n") == 2


def test_keys_and_values_keep_their_types(cache):
    values = {"": True, "a b\n": 1.0, "\udc80": b"1", 7: "1", (1, 2): 10**5_000, "n": -(2**63)}

    assert cache.failures_of_set_many(values) == []

    found = cache.get_many([*values, "missing"])
    assert found == values
    assert list(map(type, found.values())) == list(map(type, values.values()))


@pytest.mark.parametrize(
    ("timeout", "seconds"),
    [
        (None, None),
        (-1, 0),
        (0, 0),
        (0.0001, 0.001),
        (1, 1),
        (1.5, 1.5),
        (Decimal(60), 60),
        ("60", 60),
        (timedelta(days=1), 86_400),
        (10**10, TTL_S_MAX),
        pytest.param(10**400, TTL_S_MAX, id="no float"),
        (float("inf"), TTL_S_MAX),
    ],
)
def test_a_timeout_becomes_the_nearest_time_to_live(timeout, seconds):
    assert seconds_of(timeout) == seconds


@pytest.mark.parametrize("method", ["set", "add", "set_many"])
def test_every_write_uses_the_timeout_as_its_framework_specifies(cache, client, method):
    def ttl_after(*timeout):
        cache.delete("k")
        getattr(cache, method)(*([{"k": 1}] if method == "set_many" else ["k", 1]), *timeout)
        return ttl_of(cache, client, "k")

    assert 200 < ttl_after() <= 300
    assert 900 < ttl_after(1_000) <= 1_000
    assert 3_500 < ttl_after(timedelta(hours=1)) <= 3_600
    assert ttl_after(10**10) > TTL_S_MAX - 100
    assert ttl_after(None if cache.is_django else 0) is None


def test_a_negative_timeout_stores_nothing(cache):
    cache.set("a", "old")

    assert not cache.add("a", 1, -1)
    assert cache.failures_of_set_many({"a": 1}, -1) == []
    assert cache.add("a", 1, -1)
    assert not cache.has("a")


@pytest.mark.parametrize(
    ("value", "delta"),
    [(1, 2), (1.5, 1), (1, 0.5), (Decimal("1.1"), 1), (2**63 - 1, 1), (1, 2**63), (-(2**70), 1)],
)
def test_incr_adds_any_numbers_and_keeps_the_timeout(cache, client, value, delta):
    cache.set("n", value, 1_000)

    assert cache.inc("n", delta) == cache.get("n") == value + delta
    assert cache.dec("n", delta) == value
    assert 900 < ttl_of(cache, client, "n") <= 1_000


@pytest.mark.parametrize("start", [0, 0.5])
def test_incr_is_atomic(cache, client, start):
    cache.set("n", start, None if cache.is_django else 0)

    with ThreadPoolExecutor(4) as pool:
        totals = list(pool.map(lambda _: cache.inc("n"), range(20)))

    assert sorted(totals) == [start + count for count in range(1, 21)]
    assert ttl_of(cache, client, "n") is None


def test_incr_of_a_text_raises_a_type_error(cache):
    cache.set("a", "text")

    with pytest.raises(TypeError, match=r"can't add 1 to the value of '.*a'"):
        cache.inc("a")


@pytest.mark.processes
@pytest.mark.feature("web frameworks")
@pytest.mark.raft_cluster(nodes=1)
def test_endpoints_are_separated_by_commas_or_semicolons_or_omitted(make, raft_cluster):
    [endpoint] = raft_cluster.endpoints
    make([endpoint]).set("a", 1)

    for endpoints in (f"{endpoint};{endpoint}", f"{endpoint}, {endpoint}", (endpoint,), "", None):
        assert make(endpoints).get("a") == 1
