"""The option ``wait`` of both backends, ``flush``, and Django's ``close``."""

import asyncio

import pytest

from raftcache.client import Timeout, Unreachable, exits
from raftcache.client.connections.blocking import write_queue
from raftcache.integrations import connection
from raftcache.integrations.django import RaftCache
from tests.support.fake_node import refusal
from tests.support.gate import Gate
from tests.support.waiting import wait_until

LARGE = b"v" * 2**21
KEYS = [str(number) for number in range(30)]


@pytest.fixture(autouse=True)
def _sent_only_on_demand(monkeypatch, node):
    monkeypatch.setattr(write_queue, "COLLECT_MS", 600_000)
    monkeypatch.setattr(write_queue, "SEND_MS", 600_000)
    yield
    for shared in connection._shared.values():
        shared.flush(None)  # Send the queued writes while the node is still running.


@pytest.fixture
def cache(make, node):
    return make(node.endpoint, wait=False)


@pytest.fixture
def django(node):
    return RaftCache(node.endpoint, {"OPTIONS": {"wait": False}})


@pytest.fixture
def gate(node, monkeypatch):
    return Gate(node, monkeypatch)


def the_client():
    [shared] = connection._shared.values()
    return shared.client


def test_sets_need_not_wait(make, node, cache, client):
    assert cache.failures_of_set_many({"a": 1, "b": 2}) == []
    assert client.count() == 0
    assert cache.get_many(["a", "b"]) == {"a": 1, "b": 2}
    cache.set("a", LARGE)
    assert cache.get("a") is None
    cache.set("b", LARGE)
    cache.set("b", 3)
    assert cache.get("b") == 3
    with pytest.raises(ValueError, match="the cache option wait is 'no'"):
        make(node.endpoint, wait="no")


def test_set_many_may_be_larger_than_the_queue(cache, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 4)
    for value in ("old", "new"):
        assert cache.failures_of_set_many(dict.fromkeys(KEYS, value)) == []
    assert cache.get_many(KEYS) == dict.fromkeys(KEYS, "new")


def test_an_outage_leaves_no_old_value_after_a_success(cache, gate, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 4)
    cache.set_many(dict.fromkeys(KEYS, "old"))
    cache.flush()
    with gate.outage():
        assert cache.failures_of_set_many(dict.fromkeys(KEYS, "new")) == []
    assert "old" not in cache.get_many(KEYS).values()


@pytest.mark.parametrize("ignore_exc", [False, True])
def test_set_many_fails_if_old_values_could_stay(make, node, gate, monkeypatch, ignore_exc):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 4)
    monkeypatch.setattr(write_queue, "REPAIR_BYTES_MAX", 5_000)
    cache, values = make(node.endpoint, wait=False, ignore_exc=ignore_exc), dict.fromkeys(KEYS, 1)
    with gate.outage():
        if ignore_exc:
            assert cache.failures_of_set_many(values) == KEYS
        else:
            with pytest.raises(Unreachable, match="keeps its old value"):
                cache.set_many(values)


def test_an_old_value_that_a_full_disk_keeps_is_not_returned(cache, node):
    def refuse_writes(node, request):
        return refusal("no_space") if request["op"] == "batch" else serve(node, request)

    cache.add("a", "old")
    serve, node._script = node._script, refuse_writes
    cache.set("a", "new")
    cache.flush(timeout=60)
    with pytest.raises(Unreachable, match="earlier writes"):
        the_client().get(cache.prefix + "a", timeout=0.05)
    node._script = serve
    assert cache.get("a") is None


def test_flush_waits_for_writes_and_for_the_deletion_of_old_values(cache, client):
    cache.flush()
    cache.add("a", "old")
    cache.set_many({"a": LARGE, "b": 2})
    cache.flush()
    assert list(client.keys(as_str=True)) == [cache.prefix + "b"]


def test_flush_can_have_a_timeout(cache, gate):
    gate.close()
    cache.set("a", 1)
    with pytest.raises(Timeout):
        cache.flush(timeout=0)
    gate.open()


@pytest.mark.parametrize("close", [RaftCache.close, lambda cache: asyncio.run(cache.aclose())])
def test_close_sends_the_queue_and_leaves_the_cache_usable(django, client, close):
    django.add("large", "old")
    for count in (1, 2):
        django.set_many({"large": LARGE, str(count): 1})
        close(django)
        assert client.count() == count


def test_close_needs_no_cluster():
    RaftCache("", {"OPTIONS": {"wait": False}}).close(signal=None)
    assert [shared._clients for shared in connection._shared.values()] == [[]]


def test_close_does_not_wait_for_later_writes(django, node):
    def write_again(request, reply):
        if request["op"] == "batch":
            django.set("later", 1)
        return reply

    django.set("a", 1)
    unchanged, node.edit = node.edit, write_again
    django.close()
    node.edit = unchanged
    assert the_client().write_stats() == {"written": 1, "failed": 0}


def test_close_does_not_wait_in_an_outage(django, gate):
    with gate.outage():
        django.set("a", 1)
        django.close()
        wait_until(lambda: the_client().write_stats()["failed"] == 1)
        django.set("b", 2)
        django.close()
        assert the_client().write_stats() == {"written": 0, "failed": 1}
    assert django.get_many("ab") == {"b": 2}


def test_close_with_ignore_exc_gives_up_before_the_queue_does(node, gate):
    options = {"wait": False, "ignore_exc": True, "timeout": 0.05}
    django = RaftCache(node.endpoint, {"OPTIONS": options})
    gate.close()
    django.set("a", 1)

    django.close()

    assert the_client().write_stats() == {"written": 0, "failed": 0}
    gate.open()


@pytest.mark.parametrize("reason", ["full queue", "worker of a pool"])
def test_a_set_with_ignore_exc_gives_up_before_the_queue_does(
    make, node, gate, monkeypatch, reason
):
    if reason == "full queue":
        monkeypatch.setattr(write_queue, "WRITES_MAX", 0)
    else:
        monkeypatch.setattr(exits, "may_end_unnoticed", lambda: True)
    cache = make(node.endpoint, wait=False, ignore_exc=True, timeout=0.05)
    gate.close()

    assert sorted(cache.failures_of_set_many({"a": 1, "b": 2})) == ["a", "b"]

    assert the_client().write_stats() == {"written": 0, "failed": 0}
    gate.open()
