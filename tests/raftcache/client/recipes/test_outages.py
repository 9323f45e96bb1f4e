"""Cached functions keep working while the cluster does not answer, and use it again later."""

import asyncio
import logging
import threading
from contextlib import closing

import pytest

from raftcache.client import Timeout, async_client, exits
from raftcache.client.connections.blocking import write_queue
from raftcache.client.recipes import async_cached, caching, outages
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, Request, found
from tests.support.gate import Gate
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.node_scripts import always
from tests.support.waiting import BOUND_S, wait_until

PATIENCE_S = 0.1


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(outages, "ANSWER_MS", 200)
    monkeypatch.setattr(caching, "CHECK_S", 0.02)


@pytest.fixture
def variant():
    return "plain"


def silent(_node: FakeNode, _request: Request) -> bool:
    """Leave a request unanswered after it was executed."""
    return True


def asked(store: MemoryStore) -> int:
    """Return the number of requests of cached functions, without the probes of an outage."""
    return sum(b"cached/" in request.get("key", b"") for request in list(store.requests))


def claims(store: MemoryStore) -> list[bytes]:
    return [key for key in list(store.values) if key.endswith(b"!")]


def test_an_outage_is_noticed_once_and_ends_by_itself(client, kind, store):
    calls = []

    def double(x: int) -> int:
        calls.append(x)
        return 2 * x

    first, second = (
        client.cached(double, patience=PATIENCE_S),
        client.cached(lambda x: double(x) + 1, patience=PATIENCE_S),
    )
    assert first(1) == 2
    for _ in range(2):  # the second outage is treated as the first
        store.trouble = silent
        assert first(2) == 4
        before = asked(store)
        assert [first(2), second(2), first(1), first(3)] == [4, 5, 2, 6]
        assert asked(store) == before
        assert calls[-5:] == [2, 2, 2, 1, 3]

        store.trouble = lambda _node, _request: False
        client.until(lambda before=before: first(1) == 2 and asked(store) > before)
        client.until(lambda: not claims(store))


@pytest.mark.parametrize("fails", [True, False])
def test_the_function_is_called_once_if_the_cluster_is_lost_meanwhile(client, kind, fails, store):
    calls = []

    def slow(x: int) -> int:
        calls.append(x)
        store.trouble = silent
        if fails:
            raise ZeroDivisionError("its own")
        return x

    function = client.cached(slow, patience=PATIENCE_S)
    if fails:
        with pytest.raises(ZeroDivisionError, match="its own"):
            function(1)
    else:
        assert function(1) == 1
    assert calls == [1]
    store.trouble = lambda _node, _request: False
    client.until(lambda: not claims(store))


def test_the_function_keeps_its_result_if_the_client_is_closed_meanwhile(client, kind):
    ends = []

    def slow(x: int) -> int:
        if kind == "sync":
            client.inner.close()
        else:
            client.inner._is_closing = True
            client.inner._transport.close()
        ends.append(x)
        return x

    assert client.cached(slow, patience=PATIENCE_S)(1) == 1
    assert ends == [1]


@pytest.mark.slow
def test_waiter_stops_waiting_when_the_cluster_is_unreachable(client, kind, store):
    def slow(x: int) -> int:
        return x

    function = client.cached(slow, wait=10_000, patience=PATIENCE_S)

    def claim_of_another(_node: FakeNode, request: Request) -> bool:
        if request["op"] == "watch":
            store.trouble = silent
            return True
        return False

    def claims_first(request: Request) -> None:
        if request["op"] == "set" and request["key"] not in store.values:
            store.set(request["key"], b"another")

    store.refuse = claims_first
    store.trouble = claim_of_another

    assert function(1) == 1


def test_closing_the_client_ends_the_wait_for_the_cluster(kind, store):
    store.trouble, others = silent, threading.enumerate()
    with serving(store) as nodes, connected(kind, *nodes) as client:
        assert client.cached(lambda: 5, patience=PATIENCE_S)() == 5
        started = {thread.name: thread for thread in threading.enumerate() if thread not in others}
        assert started["raftcache-outage"].is_alive()

    assert not started["raftcache-outage"].is_alive()


def test_the_cluster_is_not_asked_without_a_pause(dead_endpoint):
    known = outages.Outage([dead_endpoint])
    known.is_known = True
    try:
        assert known._on_idle() == outages.RETRY_S
        with FakeNode(always(found(b"v")), dead_endpoint):
            wait_until(lambda: known._on_idle() is None)
        assert not known.is_known
    finally:
        known.close()


def test_a_timeout_is_no_outage_unless_the_probe_is_unanswered(client, monkeypatch, caplog):
    calls = []
    function = client.cached(lambda: calls.append(1), patience=BOUND_S)
    function()
    perform = client.inner._perform

    def time_out_once(*_arguments):
        monkeypatch.setattr(client.inner, "_perform", perform)
        raise Timeout("the program was busy")

    monkeypatch.setattr(client.inner, "_perform", time_out_once)
    function()

    assert (calls, caplog.text) == ([1], "")


@pytest.mark.parametrize("lag", [0, 1, 3_600], ids=["idle", "busy", "suspended"])
def test_a_call_is_retried_once_and_then_begins_an_outage(monkeypatch, lag):
    timeouts, retried, begun = [], [], []
    monkeypatch.setattr(outages, "now_s", lambda: sum(timeouts) + lag * len(timeouts))
    monkeypatch.setattr(outages.Outage, "expect_answer", lambda *_: None)  # the probe can't run
    monkeypatch.setattr(outages.Outage, "begin", lambda *_: begun.append(len(timeouts)))
    with closing(outages.Outage(["tcp://127.0.0.1:1"])) as outage:
        attempt = outages.Attempt(outage, 1)
        for _ in range(2):
            with closing(attempt.send(outages._READ_PROBE)) as steps:
                timeouts.append(next(steps).seconds)
            retried.append(attempt.on_failure(Timeout("no answer")))

    assert (timeouts, retried, begun) == ([1, 1], [True, False], [2])


def test_a_failed_retry_is_no_outage_if_the_probe_was_answered(client):
    attempt = outages.Attempt(outages.outage_of(client.inner), BOUND_S)
    assert attempt.on_failure(Timeout("the program was busy"))
    assert attempt.outage._probe(outages._READ_PROBE, BOUND_S * 1_000)
    attempt.outage.begin = lambda _patience: pytest.fail("an outage began")

    assert not attempt.on_failure(Timeout("the program was busy"))


def test_the_start_and_the_end_of_an_outage_are_logged_once(client, store, caplog):
    caplog.set_level(logging.INFO, "raftcache.client")
    function = client.cached(lambda: 1, patience=PATIENCE_S)
    store.trouble = silent
    assert [function(), function()] == [1, 1]
    assert [record.levelname for record in caplog.records] == ["WARNING"]

    store.trouble = lambda _node, _request: False

    client.until(lambda: function() and "the cluster works again" in caplog.text)


def test_a_late_write_is_probed_with_a_write(client, store):
    store.trouble = lambda _node, request: request["op"] == "batch"
    attempt = outages.Attempt(outages.outage_of(client.inner), PATIENCE_S)

    attempt.begin_request(is_write=True)

    wait_until(lambda: any(request["op"] == "batch" for request in list(store.requests)))
    wait_until(lambda: attempt.is_cluster_silent(is_write=True))
    assert not attempt.on_failure(Timeout("no answer"))


def test_a_suspension_is_not_enough_silence_for_an_outage(client):
    outage = outages.outage_of(client.inner)
    assert outage._probe(outages._READ_PROBE, BOUND_S * 1_000)

    outage._counted_s -= 3_600
    outage._count_silence()

    assert not outages.Attempt(outage, BOUND_S).is_cluster_silent()


@pytest.mark.parametrize("is_down", [False, True])
def test_the_calls_of_a_large_gather_take_turns(store, monkeypatch, is_down):
    monkeypatch.setattr(async_client, "CACHED_READS_MAX", 1)
    monkeypatch.setattr(async_client, "CACHED_WRITES_MAX", 1)
    store.trouble = lambda _node, _request: is_down

    async def same(x: int) -> int:
        return x

    async def gather(endpoint):
        async with async_client.AsyncClient(endpoint) as cache:
            function = async_cached(cache, ttl=600, patience=PATIENCE_S if is_down else BOUND_S)
            return await asyncio.gather(*map(function(same), range(30)))

    with serving(store) as nodes:
        assert asyncio.run(gather(nodes[0].endpoint)) == list(range(30))
    assert asked(store) < 30 if is_down else asked(store) >= 90
    assert len(list(store.values)) == (0 if is_down else 30)


def test_a_call_in_a_pool_gives_up_before_the_write_queue_does(client, node, monkeypatch):
    gate = Gate(node, monkeypatch)
    monkeypatch.setattr(exits, "may_end_unnoticed", lambda: True)
    monkeypatch.setattr(write_queue, "SEND_MS", 600_000)

    def begin_outage() -> int:
        gate.close()
        return 1

    assert client.cached(begin_outage, patience=PATIENCE_S, wait_for_write=False)() == 1

    assert client.write_stats() == {"written": 0, "failed": 0}
    gate.open()
