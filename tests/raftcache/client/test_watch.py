"""Watches of both clients: no change is missed and none told twice."""

import asyncio
import multiprocessing
import threading
import time
from typing import Any

import pytest

from raftcache.client import AsyncClient, Client, Compacted, Event, Undecodable
from raftcache.client.watch import POLL_MS
from tests.support.clients import BOTH_CLIENTS, Face, connected, playing
from tests.support.fake_node import FakeNode, Request
from tests.support.fake_store import FakeStore
from tests.support.node_scripts import assert_nothing_is_left, what_is_open

from .test_async_client import until


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def take(client: Face, watch: Any, count: int) -> list[Event[Any]]:
    """Take so many events off a watch."""
    return [client.run(watch.next()) for _ in range(count)]


@BOTH_CLIENTS
def test_watch_yields_every_change_in_order(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.set("a/1", "v")
        watch = client.watch(prefix="a/", from_rev=1)
        assert "Watch of prefix b'a/' from revision 1>" in repr(watch)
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


@BOTH_CLIENTS
def test_watch_from_now_yields_no_older_events(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.set("a", "old")
        watch = client.watch("a")
        if kind == "async":
            client.run(watch.__aenter__())
        client.set("a", "new")

        [event] = take(client, watch, 1)
        watch.close()

    assert event.value == b"new"


@BOTH_CLIENTS
def test_node_failure_during_a_watch_loses_and_repeats_no_event(
    kind: str, store: FakeStore
) -> None:
    """The next node goes on from the revision that was read last."""
    polls = 0

    def dies_at_the_second_poll(node: FakeNode, request: Request) -> bool:
        nonlocal polls
        polls += request["op"] == "watch"
        if polls != 2 or request["op"] != "watch":
            return False
        node.die()
        return True

    store.trouble = dies_at_the_second_poll
    with playing(store, 2) as nodes, connected(kind, *nodes) as client:
        watch = client.watch(prefix="", from_rev=1)
        revs = []
        for number in range(6):
            client.set(f"k{number}", "v")
            revs += [event.rev for event in take(client, watch, 1)]
        watch.close()

    assert revs == [1, 2, 3, 4, 5, 6]


@BOTH_CLIENTS
def test_watch_from_a_compacted_revision_raises(kind: str, store: FakeStore) -> None:
    store.oldest = 5
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch("a", from_rev=4)
        with pytest.raises(Compacted) as caught:
            client.run(watch.next())
        watch.close()

    assert caught.value.extra["oldest"] == 5


@BOTH_CLIENTS
def test_a_new_cluster_at_the_same_address_ends_the_watch(kind: str, store: FakeStore) -> None:
    """Its revisions begin again, so changes would be missed without a word."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch("a", from_rev=1)
        client.set("a", "v")
        take(client, watch, 1)
        store.cluster_id = None  # a node of an older release
        client.set("a", "w")
        take(client, watch, 1)
        store.cluster_id = "two"

        for _ in range(2):
            with pytest.raises(Compacted, match="new cluster"):
                client.run(watch.next())
        watch.close()


@BOTH_CLIENTS
def test_next_returns_none_after_its_timeout(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch("a", from_rev=1)

        assert client.run(watch.next(timeout=0.05)) is None
        watch.close()


@BOTH_CLIENTS
def test_a_watch_keeps_its_time_limit_while_nobody_answers(kind: str, store: FakeStore) -> None:
    """Nodes that are frozen accept requests, and say nothing."""
    quiet(store)
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch("a", from_rev=1)
        began = time.monotonic()

        assert client.run(watch.next(timeout=0.05)) is None
        assert time.monotonic() - began < POLL_MS / 1_000
        watch.close()


@BOTH_CLIENTS
def test_zero_timeout_returns_an_available_event(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.set("a", "v")
        watch = client.watch("a", from_rev=1)
        while (event := client.run(watch.next(0))) is None:
            pass  # on a busy host the answer may come too late

        assert event.value == b"v"
        assert client.run(watch.next(0)) is None
        watch.close()


@BOTH_CLIENTS
def test_a_watch_goes_through_the_clients_codec(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes, codec="json") as client:
        client.set("a", {"x": 1})
        watch = client.watch("a", from_rev=1)

        [event] = take(client, watch, 1)
        watch.close()

    assert event.value == {"x": 1}


def set_event(key: bytes, rev: int, value: bytes = b"1", **more: Any) -> dict[str, Any]:
    return {"kind": "set", "key": key, "value": value, "rev": rev, **more}


@BOTH_CLIENTS
def test_the_last_event_of_a_revision_is_marked_also_by_a_node_that_does_not_say_it(
    kind: str, store: FakeStore
) -> None:
    store.events = [set_event(b"a", 1), set_event(b"b", 1), set_event(b"a", 2), set_event(b"b", 3)]
    store.rev = 3
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch(prefix="", from_rev=1)
        events = take(client, watch, 4)
        watch.close()

    assert [(event.rev, event.is_last) for event in events] == [
        (1, False),
        (1, True),
        (2, True),
        (3, True),
    ]


@BOTH_CLIENTS
def test_a_consumer_that_stops_anywhere_resumes_without_a_gap(kind: str, store: FakeStore) -> None:
    """It stores a revision once that is complete, and may see only the incomplete one again."""
    store.events = [set_event(b"k%d" % number, 1 + number // 3) for number in range(9)]
    store.rev = 3
    with playing(store) as nodes, connected(kind, *nodes) as client:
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
            assert seen == [
                b"k%d" % n for n in (*range(stops_after), *range(stops_after - again, 9))
            ]
            assert stored == 3


@BOTH_CLIENTS
def test_watch_from_a_future_revision_yields_no_older_events(kind: str, store: FakeStore) -> None:
    """Also if a node is behind, and would go on from its own revision."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        watch = client.watch(prefix="", from_rev=4)
        for number in range(1, 6):
            client.run(watch.next(0.01)) if number < 4 else None
            client.set("k", str(number))

        assert [event.rev for event in take(client, watch, 2)] == [4, 5]
        watch.close()


@BOTH_CLIENTS
def test_undecodable_event_still_reports_its_revision(kind: str, store: FakeStore) -> None:
    """Else a consumer could not go on behind it."""
    store.events = [set_event(b"a", 1, b"{"), set_event(b"b", 1), set_event(b"c", 2, b"{")]
    store.rev = 2
    told = []
    with playing(store) as nodes, connected(kind, *nodes, codec="json") as client:
        watch = client.watch(prefix="", from_rev=1)
        for _ in range(3):
            try:
                event = client.run(watch.next())
                told.append((event.rev, event.is_last))
            except Undecodable as error:
                told.append((error.extra["rev"], error.extra["is_last"]))
        watch.close()

    assert told == [(1, False), (1, True), (2, True)]


@BOTH_CLIENTS
def test_a_watch_is_of_a_key_or_of_a_prefix(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        for wrong in ({}, {"key": "a", "prefix": "b"}):
            with pytest.raises(ValueError, match="a key, or a prefix"):
                client.watch(**wrong)


def test_a_watch_that_is_dropped_leaves_nothing_open(store: FakeStore) -> None:
    """A `break` out of its loop is all that most programs do about it."""
    with playing(store) as nodes, connected("sync", *nodes) as client:
        client.set("a", "v")
        before = what_is_open()
        for event in client.watch("a", from_rev=1):
            assert event.rev == 1
            break
        assert_nothing_is_left(before)


def quiet(store: FakeStore) -> None:
    """Let polls go unanswered, as those are for which nothing has happened yet."""
    store.trouble = lambda _node, request: request["op"] == "watch"


def test_closing_the_client_ends_the_iteration_of_another_thread(store: FakeStore) -> None:
    quiet(store)
    seen: list[Event] = []
    with playing(store) as nodes:
        client = Client([node.endpoint for node in nodes])
        watch = client.watch("a", from_rev=1)
        watcher = threading.Thread(target=lambda: seen.extend(watch))
        watcher.start()
        while "watch" not in store.ops():
            time.sleep(0.001)
        client.close()
        watcher.join()

    assert seen == []


def test_closing_the_client_ends_the_iteration_of_another_task(store: FakeStore) -> None:
    quiet(store)

    async def main(endpoint: str) -> list[Event]:
        client = AsyncClient(endpoint)

        async def iterate() -> list[Event]:
            return [event async for event in client.watch("a", from_rev=1)]

        task = asyncio.create_task(iterate())
        await until(lambda: "watch" in store.ops())
        await client.close()
        return await task

    with playing(store) as nodes:
        assert asyncio.run(main(nodes[0].endpoint)) == []


def test_a_task_that_is_cancelled_leaves_its_watch(store: FakeStore) -> None:
    quiet(store)

    async def main(endpoint: str) -> None:
        async with AsyncClient(endpoint) as client:
            watch = client.watch("a", from_rev=1)
            task = asyncio.create_task(watch.next())
            await until(lambda: "watch" in store.ops())
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    with playing(store) as nodes:
        asyncio.run(main(nodes[0].endpoint))


def test_two_tasks_do_not_share_a_watch(store: FakeStore) -> None:
    """Both would be told the same changes."""

    async def share(endpoint: str) -> None:
        async with AsyncClient(endpoint) as client, client.watch("a", from_rev=1) as watch:
            first = asyncio.create_task(watch.next())
            await asyncio.sleep(0)
            with pytest.raises(RuntimeError, match="another task"):
                await watch.next()
            watch.close()
            assert await first is None

    with playing(store) as [node]:
        asyncio.run(share(node.endpoint))


@BOTH_CLIENTS
def test_a_closed_client_makes_no_watch(kind: str, store: FakeStore) -> None:
    """It would go on for ever: nobody closes it any more."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.run(client.inner.close())
        with pytest.raises(ValueError, match="closed"):
            client.watch("k", from_rev=1)


def test_watch_raises_in_a_forked_child(store: FakeStore) -> None:
    """Both would read from one connection, and each would miss what the other got."""

    def use_in_child(watch: Any) -> None:
        with pytest.raises(RuntimeError, match="before a fork"):
            watch.next(0)
        watch.close()

    with (
        playing(store) as nodes,
        Client([nodes[0].endpoint], timeout=30) as client,
        client.watch("k", from_rev=1) as watch,
    ):
        child = multiprocessing.get_context("fork").Process(target=use_in_child, args=(watch,))
        child.start()
        child.join()
        client.set("k", "v")
        event = watch.next(30)

    assert child.exitcode == 0
    assert event is not None
    assert event.value == b"v"
