"""``clear`` of both clients, with the real server."""

import pytest

from raftcache.client import Client, Forbidden, NearCache, OutcomeUnknown
from raftcache.client.requests import clearing
from raftcache.store.apply import flushes
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, wait_until

ONCE = pytest.mark.parametrize(("kind", "variant"), [("sync", "namespace")])


class Node(MemoryNode):
    """``before`` is called with each request, and may return the reply instead."""

    has_flushes = False
    """If False, it refuses each flush as too large, so that the keys are deleted in parts."""

    def __init__(self):
        self.before = lambda _request: None
        super().__init__()
        self._script = lambda _, request: self.before(request) or self._serve_or_refuse(request)

    def _serve_or_refuse(self, request):
        if "flush" in request and not self.has_flushes:
            return refusal("too_large")
        return self._serve(request)


@pytest.fixture
def node():
    with Node() as made:
        yield made


@pytest.fixture
def other(node):
    with Client(node.endpoint, timeout=BOUND_S, session_ttl=600) as client:
        yield client


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(clearing, "PAGE_KEYS", 4)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", ["small flush", "large flush", "flush too large"])
def test_only_bound_and_pinned_keys_and_those_of_delays_stay(client, node, nodes, monkeypatch):
    node.has_flushes = nodes in ("small flush", "large flush")
    if nodes == "large flush":
        monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    client.set("bound", "", bind=True)
    client.set("kept~pinned", "")
    client.recipe("WorkQueue", "mail").put_many(["job"] * 3)
    held = client.recipe("Lock", "l", delay=1).acquire()
    client.wrap(client.wrap(client.namespace("in/")).lock("a/b", delay=1)).acquire()
    kept = client.collect(client.keys())
    long = ["x" * (length - len(client._prefix)) for length in (1_023, 1_024, 1_025, 2_304)]
    names = ["\0", "a", "a\0", "ab", "block-held/a", "lock-held/mine", "queue/z", *long]
    client.set_many(dict.fromkeys([*names, b"\xff" * 9], "v"))
    client.set("expiring", "", ttl=600)

    assert client.clear() == len(names) + 2

    assert client.collect(client.keys()) == kept
    client.set("fenced", "", fence=held.fence)


@ONCE
@pytest.mark.parametrize("has_flushes", [True, False])
def test_other_namespaces_stay_and_a_key_that_expires_is_not_pinned(
    client, node, other, has_flushes
):
    node.has_flushes = has_flushes
    other.set_many({"shop": "", "shop0": ""})
    client.set("a~pinned", "", ttl=600)
    assert (client.clear(), client.clear()) == (1, 0)
    assert list(other.keys()) == [b"shop", b"shop0"]


@ONCE
def test_a_near_cache_forgets_the_keys_of_a_large_flush(client, node, other, monkeypatch):
    node.has_flushes = True
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    client.set_many(dict.fromkeys("abcdef", "old"))
    with NearCache(other, "shop/", max_age=BOUND_S * 2) as near:
        wait_until(lambda: near.get("shop/f") == b"old" and near.stats().hits)
        assert client.clear() == 6
        wait_until(lambda: near.get("shop/f") is None)


@ONCE
def test_keys_that_are_written_after_the_listing(client, other, monkeypatch):
    client.set_many({"bound": "", "counter": "7", "z": ""})
    shop, perform = other.namespace("shop/"), client.inner._perform
    writes = [
        lambda: ("counter" in shop and shop.incr("counter"), shop.set("job~pinned", "")),
        lambda: (shop.incr("counter"), shop.set("bound", "", bind=True)),
    ]

    def write_first(spec, timeout):
        if spec.op == "batch" and spec.kind.value == "mutation":
            writes.pop()() if writes else None
        return perform(spec, timeout)

    shop.set("job~pinned", "", ttl=600)
    monkeypatch.setattr(client.inner, "_perform", write_first)
    client.clear()
    assert list(shop.keys()) == [b"bound", b"job~pinned"]


@ONCE
def test_clear_ends_although_keys_are_added_ahead_of_it(client, other, monkeypatch):
    client.set_many(dict.fromkeys("abcdefgh", ""))
    perform, added = client.inner._perform, []

    def add_first(spec, timeout):
        if spec.op == "batch":
            added.extend(f"shop/z{len(added) + n:04}" for n in range(4))
            other.set_many(dict.fromkeys(added, ""))
        return perform(spec, timeout)

    monkeypatch.setattr(client.inner, "_perform", add_first)
    assert client.clear() == 8


@ONCE
def test_requests_and_replies_that_are_too_large_are_split(client, node, monkeypatch):
    monkeypatch.setattr(clearing, "PAGE_KEYS", 500)
    for number in range(7):
        client.set(f"large/{number}", b"x" * 2**20)
    client.set_many({str(number): "" for number in range(30)})
    node.before = lambda request: len(request.get("ops", ())) > 20 and refusal("too_large")
    assert (client.clear(), client.count()) == (37, 0)


@ONCE
def test_error_says_whether_keys_were_deleted(client, node):
    client.set_many(dict.fromkeys("abcdef", ""))
    node.before = lambda request: request["op"] == "batch" and refusal("forbidden")
    with pytest.raises(Forbidden):
        client.clear()
    refused = refusal("forbidden") | {"message": "not allowed: nothing was changed"}
    node.before = lambda request: "after" in request and refused
    with pytest.raises(
        OutcomeUnknown, match=r"4 keys were deleted.*not allowed.*only the last step"
    ):
        client.clear()
