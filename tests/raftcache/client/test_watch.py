"""Watches of both clients neither skip nor repeat a change."""

import asyncio
import threading
from typing import Any

import pytest

from raftcache.client import AsyncClient, Client, Compacted, Event, Undecodable
from tests.support.clients import Blocking, connected
from tests.support.fake_node import FakeNode, Request
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.node_scripts import assert_nothing_is_left, what_is_open
from tests.support.waiting import async_wait_until, wait_until


def take(client: Blocking, watch: Any, count: int) -> list[Event[Any]]:
    """Return the next ``count`` events of a watch."""
    return [client.run(watch.next()) for _ in range(count)]


def test_watch_yields_every_change_in_order(client):
    client.set("a/1", "v")
    watch = client.watch(prefix="a/", from_rev=1)
    assert "a/' from revision 1>" in repr(watch)
    client.set("b/1", "elsewhere")
    client.set("a/1", "w")
    client.delete("a/1")

    events = take(client, watch, 3)
    watch.close()

    assert [(e.kind, e.key, e.value, e.rev) for e in events] == [
        ("set", b"a/1", b"v", 1),
        ("set", b"a/1", b"w", 3),
        ("delete", b"a/1", None, 4),
    ]


def test_watch_from_now_yields_no_older_events(client, kind):
    client.set("a", "old")
    watch = client.watch("a")
    if kind == "async":
        client.run(watch.__aenter__())
    client.set("a", "new")

    [event] = take(client, watch, 1)
    watch.close()

    assert event.value == b"new"


def test_node_failure_during_a_watch_loses_and_repeats_no_event(kind, store):
    polls = 0

    def dies_at_the_second_poll(node: FakeNode, request: Request) -> bool:
        nonlocal polls
        polls += request["op"] == "watch"
        if polls != 2 or request["op"] != "watch":
            return False
        node.die()
        return True

    store.trouble = dies_at_the_second_poll
    with serving(store, 2) as nodes, connected(kind, *nodes) as client:
        watch = client.watch(prefix="", from_rev=1)
        revs = []
        for number in range(6):
            client.set(f"k{number}", "v")
            revs += [event.rev for event in take(client, watch, 1)]
        watch.close()

    assert revs == [1, 2, 3, 4, 5, 6]


def test_watch_from_a_compacted_revision_raises(client, store):
    for _ in range(4):
        store.set(b"b", b"v")
    store.compact()
    watch = client.watch("a", from_rev=4)
    with pytest.raises(Compacted) as caught:
        client.run(watch.next())
    watch.close()

    assert caught.value.extra["oldest"] == 5


def test_a_new_cluster_at_the_same_address_ends_the_watch(client, node):
    """Its revisions start again at 1, so the watch would silently miss changes."""
    watch = client.watch("a", from_rev=1)
    client.set("a", "v")
    take(client, watch, 1)
    node.edit = lambda _request, reply: reply | {"cluster_id": "two"}
    client.set("a", "x")

    for _ in range(2):
        with pytest.raises(Compacted, match="new cluster"):
            client.run(watch.next())
    watch.close()


def test_next_returns_none_after_its_timeout(client):
    watch = client.watch("a", from_rev=1)

    assert client.run(watch.next(timeout=0.01)) is None
    watch.close()


@pytest.mark.slow
@pytest.mark.parametrize("variant", ["plain"])
def test_a_watch_keeps_its_time_limit_while_nobody_answers(client, store):
    quiet(store)
    watch = client.watch("a", from_rev=1)

    assert client.run(watch.next(timeout=0.05)) is None
    watch.close()


def test_zero_timeout_returns_an_available_event(client):
    client.set("a", "v")
    watch = client.watch("a", from_rev=1)
    event = client.until(lambda: client.run(watch.next(0)))  # the reply may come too late

    assert event.value == b"v"
    assert client.run(watch.next(0)) is None
    watch.close()


def test_a_watch_goes_through_the_clients_codec(connect):
    client = connect(codec="json")
    client.set("a", {"x": 1})
    watch = client.watch("a", from_rev=1)

    [event] = take(client, watch, 1)
    watch.close()

    assert event.value == {"x": 1}


def set_together(store: MemoryStore, values: dict[bytes, bytes]) -> None:
    """Set these keys in one revision."""
    sets = [{"op": "set", "key": key, "value": value} for key, value in values.items()]
    assert store.ask("txn", compare=[], then=sets)["succeeded"]


@pytest.mark.parametrize("variant", ["plain"])
def test_the_last_event_of_a_revision_is_marked_also_by_a_node_that_does_not_say_it(client, store):
    for values in ({b"a": b"1", b"b": b"1"}, {b"a": b"1"}, {b"b": b"1"}):
        set_together(store, values)
    watch = client.watch(prefix="", from_rev=1)
    events = take(client, watch, 4)
    watch.close()

    assert [(event.rev, event.is_last) for event in events] == [
        (1, False),
        (1, True),
        (2, True),
        (3, True),
    ]


@pytest.mark.parametrize("variant", ["plain"])
def test_a_consumer_that_stops_anywhere_resumes_without_a_gap(client, store):
    """It stores each complete revision, so only events of an incomplete one are repeated."""
    for first in range(0, 9, 3):
        set_together(store, {b"k%d" % number: b"1" for number in range(first, first + 3)})
    for stops_after in range(10):
        seen, stored = [], 0
        for count in (stops_after, 9 - stops_after // 3 * 3):
            watch = client.watch(prefix="", from_rev=stored + 1)
            for event in take(client, watch, count):
                seen.append(event.key)
                if event.is_last:
                    stored = event.rev
            watch.close()
        again = stops_after % 3
        assert seen == [b"k%d" % n for n in (*range(stops_after), *range(stops_after - again, 9))]
        assert stored == 3


def test_watch_from_a_future_revision_yields_no_older_events(client):
    """Also if the node has not reached that revision yet."""
    watch = client.watch(prefix="", from_rev=4)
    for number in range(1, 6):
        client.run(watch.next(0.01)) if number < 4 else None
        client.set("k", str(number))

    assert [event.rev for event in take(client, watch, 2)] == [4, 5]
    watch.close()


@pytest.mark.parametrize("variant", ["plain"])
def test_undecodable_event_still_reports_its_revision(connect, store):
    set_together(store, {b"a": b"{", b"b": b"1"})
    store.set(b"c", b"{")
    seen = []
    client = connect(codec="json")
    watch = client.watch(prefix="", from_rev=1)
    for _ in range(3):
        try:
            event = client.run(watch.next())
            seen.append((event.rev, event.is_last))
        except Undecodable as error:
            seen.append((error.extra["rev"], error.extra["is_last"]))
    watch.close()

    assert seen == [(1, False), (1, True), (2, True)]


def test_a_watch_is_of_a_key_or_of_a_prefix(client):
    for wrong in ({}, {"key": "a", "prefix": "b"}):
        with pytest.raises(ValueError, match="a key, or a prefix"):
            client.watch(**wrong)


def test_a_watch_that_is_dropped_leaves_nothing_open(store):
    with serving(store) as nodes, connected("sync", *nodes) as client:
        client.set("a", "v")
        before = what_is_open()
        for event in client.watch("a", from_rev=1):
            assert event.rev == 1
            break
        assert_nothing_is_left(before)


def quiet(store: MemoryStore) -> None:
    """Leave the requests of watches unanswered."""
    store.trouble = lambda _node, request: request["op"] == "watch"


@pytest.mark.slow
def test_closing_the_client_ends_the_iteration_of_another_thread(store):
    quiet(store)
    seen = []
    with serving(store) as nodes:
        client = Client([node.endpoint for node in nodes])
        watch = client.watch("a", from_rev=1)
        watcher = threading.Thread(target=lambda: seen.extend(watch))
        watcher.start()
        wait_until(lambda: "watch" in store.ops())
        client.close()
        watcher.join()

    assert seen == []


def test_closing_the_client_ends_the_iteration_of_another_task(store):
    quiet(store)

    async def main(endpoint: str) -> list[Event]:
        client = AsyncClient(endpoint)

        async def iterate() -> list[Event]:
            return [event async for event in client.watch("a", from_rev=1)]

        task = asyncio.create_task(iterate())
        await async_wait_until(lambda: "watch" in store.ops())
        await client.close()
        return await task

    with serving(store) as nodes:
        assert asyncio.run(main(nodes[0].endpoint)) == []


def test_a_task_that_is_cancelled_leaves_its_watch(store):
    quiet(store)

    async def main(endpoint: str) -> None:
        async with AsyncClient(endpoint) as client:
            watch = client.watch("a", from_rev=1)
            task = asyncio.create_task(watch.next())
            await async_wait_until(lambda: "watch" in store.ops())
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    with serving(store) as nodes:
        asyncio.run(main(nodes[0].endpoint))


def test_two_tasks_do_not_share_a_watch(store):
    async def share(endpoint: str) -> None:
        async with AsyncClient(endpoint) as client, client.watch("a", from_rev=1) as watch:
            first = asyncio.create_task(watch.next())
            await asyncio.sleep(0)
            with pytest.raises(RuntimeError, match="another task"):
                await watch.next()
            watch.close()
            assert await first is None

    with serving(store) as [node]:
        asyncio.run(share(node.endpoint))


def test_a_closed_client_makes_no_watch(client):
    client.wrap(client._root).close()
    with pytest.raises(ValueError, match="closed"):
        client.watch("k", from_rev=1)
