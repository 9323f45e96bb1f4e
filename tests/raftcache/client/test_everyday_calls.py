"""The calls that are built from others, and namespaces, in both clients against the real server."""

import math
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial

import pytest

from raftcache import Client
from raftcache.client import (
    Append,
    AsyncNearCache,
    Compare,
    Conflict,
    Copy,
    Delete,
    Expire,
    Fence,
    Fenced,
    Get,
    Incr,
    IncrFloat,
    NearCache,
    OutcomeUnknown,
    Set,
    TooLarge,
    TxnResult,
    Undecodable,
    WrongType,
)
from raftcache.client.recipes import Election, Semaphore
from tests.support.clients import connected
from tests.support.waiting import BOUND_S, wait_until

HOUR = timedelta(hours=1)
OPTIONS = {"timeout": timedelta(seconds=BOUND_S), "session_ttl": HOUR, "codec": "json"}


@pytest.fixture
def cache(connect):
    return connect(**OPTIONS)


@pytest.fixture
def client(node):
    """A blocking client."""
    with Client(node.endpoint, **OPTIONS) as made:
        yield made


@pytest.fixture
def root(kind, node):
    with connected(kind, node, **OPTIONS) as made:
        yield made


def view(client, *arguments):
    return client.wrap(client.namespace(*arguments))


@pytest.fixture
def shop(root):
    return view(root, "shop/")


def test_default_is_returned_only_for_a_missing_key(cache):
    cache.set("null", None)

    assert (cache.get("null", 5), cache.get("missing", 5), cache.get("missing")) == (None, 5, None)


def test_exists_and_ttl_are_about_exactly_one_key_whatever_its_value(cache):
    view(cache, "", "bytes").set("ab", b"\xff", ttl=HOUR)
    cache.set("forever", 1)

    assert [cache.exists(key) for key in ("a", "ab", "abc")] == [False, True, False]
    assert 0 < cache.ttl("ab") <= 3_600
    assert (cache.ttl("forever"), cache.ttl("a")) == (math.inf, None)


def test_add_writes_only_a_missing_key(cache):
    assert (cache.add("k", 1, ttl=HOUR), cache.add("k", 2)) == (True, False)
    assert cache.get("k") == 1
    assert cache.ttl("k") <= 3_600


def test_append_incr_float_and_copy_return_their_results_and_keep_the_ttl(cache):
    cache.set("k", 1, ttl=HOUR)

    assert cache.append("k", "0.25") == 5
    assert cache.append("k", b"2", offset=0) == 5
    assert cache.incr_float("k", 0.5) == 20.75
    assert cache.copy("k", "copy") is True
    assert cache.copy("k", "copy", replace=False) is False
    assert cache.copy("copy", "moved", move=True) is True

    assert cache.get_many(["k", "copy", "moved"]) == {"k": 20.75, "moved": 20.75}
    assert 0 < cache.ttl("moved") <= 3_600
    with pytest.raises(WrongType):
        cache.incr_float("k", math.nan)


def test_append_incr_float_and_copy_work_in_transactions_and_obey_fences(cache):
    fence = Fence(b"lock", cache.set("lock", 1))
    operations = [Append("k", "1"), IncrFloat("k", 0.5), Copy("k", "lock")]
    assert cache.txn(then=operations, fence=fence).results == (1, 1.5, True)
    cache.delete("lock")

    for call, argument in (("append", "1"), ("incr_float", 1), ("copy", "other")):
        with pytest.raises(Fenced):
            getattr(cache, call)("k", argument, fence=fence)
    assert cache.get_many(["k", "other"]) == {"k": 1.5}


def test_watches_pipelines_and_near_caches_see_appends_and_copies(client):
    with NearCache(client, "", max_age=HOUR) as near, client.watch(prefix="") as watch:
        assert near.get("a") is near.get("b") is None
        near.append("a", "1")
        assert near.incr_float("a", 0.5) == near.get("a") == 1.5
        near.copy("a", "b", move=True)
        assert (near.get("a"), near.get("b")) == (None, 1.5)
        events = [watch.next(BOUND_S) for _ in range(4)]
    with client.pipeline() as pipe:
        results = [pipe.append("b", "5"), pipe.incr_float("b", 1), pipe.copy("b", "c", move=True)]

    changes = [(event.key, event.value) for event in events]
    assert changes == [(b"a", 1), (b"a", 1.5), (b"b", 1.5), (b"a", None)]
    assert [one.result() for one in results] == [4, 2.55, True]


def test_keep_ttl_keeps_the_deadline_and_the_session(cache):
    cache.set("k", 1, ttl=HOUR, bind=True)
    before = cache.get_record("k")

    cache.set("k", 2, keep_ttl=True)
    assert cache.cas("k", 3, if_value=2, keep_ttl=True)
    assert cache.cas("k", 9, if_value=2, keep_ttl=True) is None
    cache.txn(then=[Set("k", 4, keep_ttl=True), Set("new", 1, keep_ttl=True)])

    after = cache.get_record("k")
    assert (after.value, after.session) == (4, cache.session().id)
    assert 0 < after.ttl <= before.ttl
    assert cache.ttl("new") == math.inf


@pytest.mark.parametrize("option", [{"ttl": 1}, {"sliding": True}, {"bind": True}])
def test_keep_ttl_excludes_other_lifetimes(client, option):
    with pytest.raises(ValueError, match="keep_ttl can't be combined"):
        client.set("k", 1, keep_ttl=True, **option)


def test_many_calls_take_more_keys_than_one_request(cache):
    values = {f"k{number:04}": number for number in range(1_001)}

    cache.set_many(values, ttl=HOUR)

    assert cache.get_many([*values, "missing"]) == values
    revisions = [item.mod_rev for item in cache.collect(cache.items())]
    assert revisions == [revisions[0]] * 1_000 + [revisions[0] + 1]
    assert cache.delete_many([*values, "missing", "k0000"]) == 1_001
    assert (cache.get_many([]), cache.set_many([]), cache.delete_many([])) == ({}, None, 0)


def test_many_calls_take_more_bytes_than_one_request_or_reply(client):
    values = {b"%d" % number: b"x" * 900_000 for number in range(12)}
    raw = client.namespace("", "bytes")

    raw.set_many(values.items())

    assert raw.get_many(values) == values


def test_failed_set_many_says_whether_keys_were_written(client):
    long_key = "x" * 2_305
    with pytest.raises(TooLarge):
        client.set_many({"a": 1, long_key: 2})
    with pytest.raises(ValueError, match="NaN"):
        client.set_many([*((str(number), 1) for number in range(1_000)), ("b", math.nan)])
    assert client.count() == 0

    with pytest.raises(OutcomeUnknown, match="first 1000 of 1001 keys"):
        client.set_many([*((str(number), 1) for number in range(1_000)), (long_key, 1)])
    assert client.count() == 1_000


@pytest.mark.parametrize("method", ["get_many", "set_many", "delete_many"])
def test_many_calls_refuse_a_single_key(client, method):
    with pytest.raises(TypeError, match="expected several keys"):
        getattr(client, method)("key")


def test_get_or_set_returns_the_value_that_was_written_first(cache, client):
    def overtaken():
        client.set(cache._prefix + b"raced", "first")
        return "second"

    assert cache.get_or_set("k", lambda: (1, 2), ttl=HOUR) == [1, 2]
    assert cache.get_or_set("k", pytest.fail) == [1, 2]
    assert cache.ttl("k") <= 3_600
    assert cache.get_or_set("plain", 7) == 7
    assert cache.get_or_set("raced", overtaken) == "first"


def test_update_keeps_the_ttl_unless_it_is_given_one(cache):
    assert cache.update("k", lambda old: [*old, 1], [], ttl=HOUR) == [1]
    assert cache.update("k", lambda old: [*old, 2], []) == [1, 2]
    assert cache.ttl("k") <= 3_600
    cache.update("k", lambda old: old, ttl=1_000 * HOUR)
    assert cache.ttl("k") > 3_600


@pytest.mark.slow
def test_concurrent_updates_are_all_applied(client):
    with ThreadPoolExecutor(4) as pool:
        sums = pool.map(lambda _: client.update("n", lambda old: old + 1, 0), range(40))

    assert sorted(sums) == list(range(1, 41))


def test_update_raises_conflict_after_its_timeout(client, monkeypatch):
    times = iter([0, 1, BOUND_S])
    monkeypatch.setattr("raftcache.client.requests.single_keys.now_s", times.__next__)

    with pytest.raises(Conflict, match="was not updated"):
        client.update("n", lambda _: client.incr("n") + 100)
    assert client["n"] == 2


def test_only_the_asyncio_client_calls_coroutine_functions(root):
    async def five(*_):
        return 5

    for call in (root.update, root.get_or_set):
        if root.loop is None:
            with pytest.raises(TypeError, match="use an AsyncClient"):
                call(uuid.uuid4().hex, five)
        else:
            assert call(uuid.uuid4().hex, five) == 5


def test_blocking_client_works_like_a_dict(client):
    client["k"] = None

    assert ("k" in client, "other" in client) == (True, False)
    assert (client["k"], list(client)) == (None, [b"k"])
    del client["k"]
    for call in (client.__getitem__, client.__delitem__):
        with pytest.raises(KeyError, match="k"):
            call("k")


def test_items_unpack_and_have_str_keys_on_request(cache):
    cache.set_many({"a": 1, "é": 2})

    assert dict(cache.collect(cache.items())) == {b"a": 1, "é".encode(): 2}
    assert dict(cache.collect(cache.items(as_str=True))) == {"a": 1, "é": 2}
    assert cache.collect(cache.keys(as_str=True, reverse=True)) == ["é", "a"]
    cache.set(b"\xff", 3)
    with pytest.raises(Undecodable, match="not UTF-8"):
        cache.collect(cache.keys(as_str=True))


@pytest.mark.parametrize(("field", "to"), [("value", 1), ("exists", True)])
def test_compare_accepts_two_equals_signs(cache, field, to):
    cache.set("k", 1)

    assert cache.txn([Compare("k", field, "==", to)]).succeeded
    assert not cache.txn([Compare("other", field, "==", to)]).succeeded


def test_pipeline_has_the_calls_of_one_request(cache):
    view(cache, "", "bytes").set("raw", b"\xff")
    pipe = cache.pipeline()
    results = [pipe.add("k", 1, ttl=HOUR), pipe.add("k", 2), pipe.get("no", 5), pipe.exists("raw")]
    results += [pipe.exists("no"), pipe.ttl("raw"), pipe.ttl("no")]
    pipe.set("k", 3, keep_ttl=True)
    ttl = pipe.ttl("k")

    cache.run(pipe.send())

    assert [one.result() for one in results] == [True, False, 5, True, False, math.inf, None]
    assert ttl.result() <= 3_600


def test_ranges_leave_out_locks_that_the_codec_cannot_decode(root, shop):
    shop.set_many({"a": 1, "z": 2})
    lock = shop.wrap(shop.lock("a/b", delay=timedelta(seconds=1), timeout=HOUR))
    assert not lock.locked()

    held = lock.acquire()

    assert lock.locked()
    assert dict(root.collect(root.items())) == {b"shop/a": 1, b"shop/z": 2}
    assert [item.key for item in shop.range("", after="a", limit=1).items] == [b"z"]
    lock.release(held)
    assert not lock.locked()
    view(shop, "", "bytes").set("lock/of/mine", b"\xff")
    with pytest.raises(Undecodable):
        shop.collect(shop.items())


def test_namespace_stays_inside_its_prefix(root, shop):
    outside = {b"a": 0, b"shop": 0, b"shop0": 0}
    root.set_many(outside)

    shop.batch([Set("a", 1), Incr("b"), Set("c", 3), Expire("a", HOUR), Delete("d")])
    result = shop.txn([Compare("a", "value", "=", 0)], [Delete("a")], [Set("d", 4), Get("a")])
    view(shop, "eu/", "str").set("e", "5")

    assert (result.succeeded, result.results[1].value) == (False, 1)
    assert dict(shop.collect(shop.items())) == {b"a": 1, b"b": 1, b"c": 3, b"d": 4, b"eu/e": 5}
    page = shop.range(start="", end="d", after="c", reverse=True)
    assert [item.key for item in page.items] == [b"b", b"a"]
    assert (shop.count(), root.get("shop/eu/e")) == (5, 5)
    assert (shop.delete_range(start="a", end="c"), shop.delete_range("")) == (2, 3)
    assert dict(root.collect(root.items())) == outside


def test_fence_of_a_lock_works_in_every_namespace(root, shop):
    for owner in (root, shop):
        lock = owner.wrap(owner.lock("l"))
        held = lock.acquire()
        assert held.fence.key.startswith(owner._prefix + b"lock/l/")
        assert held.fence == Fence(held.fence.key, held.fence.create_rev)
        for writer in (root, shop, view(shop, "eu/")):
            writer.set("k", 1, fence=held.fence)
            writer.set_many({"k": 1}, fence=held.fence)
        lock.release(held)
        with pytest.raises(Fenced):
            shop.set("k", 1, fence=held.fence)


def test_own_fence_names_a_key_of_the_namespace(root, shop):
    fence = Fence(b"owner", shop.set("owner", 1))

    shop.set("k", 1, fence=fence)
    with pytest.raises(Fenced):
        root.set("k", 1, fence=fence)


def test_watch_of_a_namespace_has_its_keys_without_undecodable_locks(root, shop):
    first = root.set("other", 0)
    lock = shop.wrap(shop.lock("l"))
    held = lock.acquire()
    shop.set("k", 1)

    for what in ({"prefix": ""}, {"key": "k"}):
        watch = shop.watch(**what, from_rev=first)
        event = shop.run(watch.next(HOUR))
        assert (event.key, event.value, event.is_last) == (b"k", 1, True)
    lock.release(held)


def test_closing_a_namespace_ends_only_its_watches(root, shop):
    watch, session = shop.watch("k"), shop.session()

    shop.close()

    assert shop.run(watch.next()) is None
    assert root.set("k", 1) < shop.set("k", 1)
    assert root.session() is session
    root.close()
    with pytest.raises(ValueError, match="is closed"):
        shop.get("k")


def test_recipes_of_different_namespaces_are_independent(client):
    one, other = client.namespace("one/"), client.namespace("other/")

    with one.lock("l"), other.lock("l"), Election(one, "e", "me"), Semaphore(one, "s", 2):
        assert (Election(one, "e").leader(), Election(other, "e").leader()) == (b"me", None)
        assert not Semaphore(one, "s", 2).locked()
        assert client.namespace("one/").lock("l").acquire(timedelta(milliseconds=1)) is None
        with pytest.raises(RuntimeError, match="not reentrant"), client.namespace("one/").lock("l"):
            pass


def test_waiter_in_a_namespace_gets_the_released_place(client):
    shop = client.namespace("shop/")
    semaphore = Semaphore(shop, "s", 2)
    places = [semaphore.acquire(), semaphore.acquire()]

    with ThreadPoolExecutor(1) as pool:
        waiter = pool.submit(semaphore.acquire, BOUND_S)
        wait_until(lambda: semaphore.contenders().waiters)
        semaphore.release(places[0])

    assert waiter.result() is not None


@pytest.mark.parametrize("near", [False, True])
def test_cached_function_stores_its_results_in_the_namespace(root, shop, near):
    unique = shop.cached(lambda _: uuid.uuid4().hex, ttl=HOUR, patience=HOUR, near=near)

    first = unique(1)

    assert unique(1) == first
    assert root.count() == root.count("shop/cached/") == 1
    assert shop.collect(shop.items()) == []
    unique.invalidate(1)
    assert unique(1) != first


def test_near_cache_of_a_namespace_has_its_keys(root, shop):
    kind = NearCache if shop.loop is None else AsyncNearCache
    root.set_many({"f/a": "outside", "shop/f/a": 1})

    with kind(shop.inner, "f/", max_age=HOUR) as inner:
        near = shop.wrap(inner)
        near.load()
        assert near.get("f/a") == 1
        near.update("f/a", lambda old: old + 1)
        assert near.get("f/a") == 2
        near.set_many({"f/a": 3})
        assert near.get("f/a") == 3
        root.set("shop/f/a", 4)
        near.until(lambda: near.get("f/a") == 4)
        with pytest.raises(ValueError, match="b'g' does not begin with b'f/'"):
            near.get("g")


def test_empty_values_and_revision_0_are_not_taken_for_missing_ones(cache):
    raw = view(cache, "", "bytes")
    assert (raw.add("k", b""), raw.add("k", b"x")) == (True, False)
    assert (raw.get("k", b"default"), raw.exists("k")) == (b"", True)
    assert (raw.get_many(["k"]), raw.get_or_set("k", b"x")) == ({"k": b""}, b"")
    assert raw.update("k", lambda old: old, b"default") == b""
    assert raw.cas("k", b"x", if_mod_rev=0) is None
    assert raw.cas("k", b"x", if_value=b"") is not None
    assert raw.cas("k", b"y", if_value=b"") is None
    for condition in ({"if_mod_rev": 0}, {"if_value": b""}):
        for write in (partial(raw.delete, "k"), partial(raw.set, "k", b"y")):
            with pytest.raises(Conflict):
                write(**condition)
    assert (raw.incr("n", 0), cache.get_or_set("n", 5)) == (0, 0)


def test_expire_and_incr_set_and_remove_the_ttl(cache):
    assert (cache.incr("n", ttl=HOUR), cache.expire("missing", HOUR)) == (1, False)
    assert 0 < cache.ttl("n") <= 3_600
    assert (cache.expire("n", None), cache.ttl("n")) == (True, math.inf)
    cache.expire("n", 0.001)
    cache.until(lambda: not cache.exists("n"))


def test_pipelines_and_transactions_take_effect_once(cache):
    with cache.wrap(pipe := cache.pipeline()):
        results = [pipe.incr("n"), pipe.append("n", "0"), pipe.delete("missing")]
    compare = [Compare("n", "value", "=", 10)]

    assert [one.result() for one in results] == [1, 2, False]
    assert cache.txn(compare, [Incr("n")], [Incr("else")]) == TxnResult(True, (11,))
    assert cache.txn(compare, [Incr("n")], [Incr("else")]) == TxnResult(False, (1,))


def test_watch_has_previous_values_and_ranges_go_backwards_over_pages(cache, monkeypatch):
    monkeypatch.setattr("raftcache.client.requests.specs.PAGE_LIMIT", 2)
    watch = cache.watch("a", from_rev=cache.set("a", 0) + 1, prev=True)
    cache.set_many(dict.fromkeys("abcde", 1), ttl=HOUR)
    cache.set("f", 1, bind=True)

    event = cache.run(watch.next(BOUND_S))
    assert (event.key, event.prev, event.value) == (b"a", 0, 1)
    for snapshot in (True, False):
        keys = cache.keys(reverse=True, snapshot=snapshot, as_str=True)
        assert cache.collect(keys) == list("fedcba")
    bound, expiring, *_ = cache.collect(cache.items(reverse=True))
    assert (bound.ttl, bound.session) == (None, cache.session().id)
    assert (0 < expiring.ttl <= 3_600, expiring.session) == (True, 0)
