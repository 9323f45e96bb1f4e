"""A lone call of the asyncio client needs no task, unless its first request does not succeed."""

import asyncio

import pytest

from raftcache.client import AsyncClient, Conflict, OutcomeUnknown, Timeout
from raftcache.client.connections.asyncio import direct_calls as async_direct_calls
from raftcache.client.connections.asyncio.connection import AsyncConnection
from tests.raftcache.client.scripted import ask
from tests.support.fake_node import refusal
from tests.support.memory_node import serving
from tests.support.waiting import BOUND_S, async_wait_until


@pytest.fixture
def sent_now(monkeypatch):
    """Return a list that tells of each attempt without a task whether its request was sent."""
    sent, send_now = [], AsyncConnection.send_now

    def record(*arguments):
        sent.append(send_now(*arguments))
        return sent[-1]

    monkeypatch.setattr(AsyncConnection, "send_now", record)
    return sent


def connected(store, what, nodes=1, **options):
    """Run a coroutine function with a client that knows the leader."""

    async def main(client):
        await client.set("k", "v")
        return await what(client)

    with serving(store, nodes) as running:
        return ask(*running, what=main, **{"coalesce": True, "exactly_once": True, **options})


def once(store, action):
    """Execute the first ``incr``, and call ``action`` with its node instead of replying."""

    def trouble(node, request):
        is_first = request["op"] == "incr" and store.ops().count("incr") == 1
        if is_first:
            action(node)
        return is_first

    store.trouble = trouble


@pytest.mark.parametrize("exactly_once", [True, False])
def test_a_lone_call_is_sent_before_it_waits_and_needs_no_task(
    store, sent_now, monkeypatch, exactly_once
):
    monkeypatch.setattr(async_direct_calls, "DIRECT_WAIT_MS", BOUND_S * 500)

    async def main(client):
        await client.get("k")
        monkeypatch.setattr(client._direct, "_start_task", None)
        for call, expected in ((client.get("k"), b"v"), (client.incr("n"), 1)):
            await asyncio.sleep(0.001)  # until the loop has nothing else to do
            sent_now.clear()
            future = call.send(None)
            assert sent_now == [True]
            await asyncio.wait([future])
            with pytest.raises(StopIteration) as end:
                call.send(None)
            assert end.value.value == expected

    connected(store, main, exactly_once=exactly_once, session_ttl=600)


def test_calls_that_start_together_after_a_lone_one_share_a_request(store):
    connected(store, lambda client: asyncio.gather(*(client.incr("n") for _ in range(50))))

    assert [len(one["ops"]) for one in store.requests if one["op"] == "batch"] == [50]
    assert "incr" not in store.ops()


@pytest.mark.parametrize("action", [lambda _: None, lambda node: node.disconnect()])
def test_a_write_without_a_reply_is_repeated_and_applied_once(store, sent_now, action):
    once(store, action)

    assert connected(store, lambda client: client.incr("n"), nodes=2) == 1
    assert (sent_now, store.values[b"n"]) == ([True], b"1")


@pytest.mark.parametrize(
    ("action", "error"), [(lambda _: None, Timeout), (lambda node: node.die(), OutcomeUnknown)]
)
def test_a_write_without_a_number_is_never_repeated(store, sent_now, action, error):
    once(store, action)
    timeout = 0.3 if error is Timeout else BOUND_S

    with pytest.raises(error, match="may have been done"):
        connected(store, lambda client: client.incr("n", timeout=timeout), 2, exactly_once=False)
    assert sent_now == [True]
    assert store.ops().count("incr") <= 1


def test_a_refusal_is_raised_or_leads_to_another_attempt(store, sent_now):
    refusals = [refusal("overloaded")]

    async def main(client):
        with pytest.raises(Conflict):
            await client.set("k", "w", if_mod_rev=77)
        store.refuse = lambda one: refusals.pop() if refusals and one["op"] == "get" else None
        return await client.get("k")

    assert connected(store, main) == b"v"
    assert (sent_now, store.ops().count("set"), refusals) == ([True, True], 2, [])


def test_closing_ends_a_write_that_has_no_task(store, sent_now, monkeypatch):
    monkeypatch.setattr(async_direct_calls, "DIRECT_WAIT_MS", BOUND_S * 500)
    once(store, lambda _: None)

    async def main(client):
        write = asyncio.create_task(client.incr("n"))
        await async_wait_until(lambda: "incr" in store.ops())
        await client.close()
        with pytest.raises(OutcomeUnknown):
            await write

    connected(store, main)
    assert sent_now == [True]


def test_a_write_that_outlives_its_loop_does_not_block_the_sequence_numbers(store, monkeypatch):
    monkeypatch.setattr(async_direct_calls, "DIRECT_WAIT_MS", BOUND_S * 500)
    once(store, lambda _: None)

    async def leave():
        await client.set("k", "v")
        write = asyncio.create_task(client.incr("n"))
        await async_wait_until(lambda: "incr" in store.ops())
        write.cancel()

    async def go_on():
        async with client:
            numbers = (await client.session()).numbers
            assert numbers.ack == numbers.last == 2

    with serving(store) as [node]:
        client = AsyncClient(node.endpoint, timeout=BOUND_S)
        asyncio.run(leave())
        asyncio.run(go_on())
