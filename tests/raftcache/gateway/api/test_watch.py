"""Watches as Server-Sent Events: each change once and in order, also after a reconnection."""

import threading
from itertools import islice

import pytest

from raftcache.client import Client, Set
from raftcache.gateway.api import watch_route
from raftcache.gateway.http import event_streams
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import VALUE_BYTES, Running, gateway_with_store
from tests.support.node_scripts import always
from tests.support.waiting import wait_until

KEY = "/api/v1/key/"
WATCH = "/api/v1/watch"


def watch(wire, query="", **headers):
    """Start a watch; return its events."""
    wire.send(wire.head("GET", WATCH + query, **headers))
    answer = wire.read()
    assert answer.status == 200, answer
    assert answer.headers["content-type"] == "text/event-stream"
    assert answer.headers["x-accel-buffering"] == "no", "nginx would hold the events back"
    return wire.events()


def rows(events, count):
    """Return the next events as tuples."""
    found = [event.data for event in islice(events, count)]
    return [(data["rev"], data["kind"], data["key"], data["value"]) for data in found]


def test_changes_are_sent_as_they_happen(running):
    with running.connect() as wire:
        running.ask("PUT", f"{KEY}before", b"v")
        events = watch(wire)
        running.ask("PUT", f"{KEY}a", b"one")
        running.ask("PUT", f"{KEY}%FF", b"\xfe")
        running.ask("DELETE", f"{KEY}a")
        running.ask("PUT", f"{KEY}a", b"")

        assert rows(events, 4) == [
            (2, "set", "a", "one"),
            (3, "set", {"b64": "/w=="}, {"b64": "/g=="}),
            (4, "delete", "a", None),
            (5, "set", "a", ""),
        ]


def test_past_changes_and_a_prefix_can_be_selected(running):
    for key in ("a/1", "b/1", "a%2F2", "a%2F3"):
        running.ask("PUT", f"{KEY}{key.replace('/', '%2F')}", b"v")
    with running.connect() as wire:
        assert [row[0] for row in rows(watch(wire, "?prefix=a%2F&from_rev=2"), 2)] == [3, 4]


@pytest.mark.slow
def test_a_client_that_is_disconnected_50_times_receives_every_change_once(running, node):
    """Writes continue meanwhile, and some connections end within a transaction."""
    writes, keys_of_transactions = 300, ("k", "l", "m")

    def write():
        with Client(node.endpoint, exactly_once=False) as client:
            for number in range(writes):
                if number % 3:
                    client.set("k", str(number))
                else:
                    client.txn(then=[Set(key, str(number)) for key in keys_of_transactions])

    expected = [
        (number + 1, "set", key, str(number))
        for number in range(writes)
        for key in ("k" if number % 3 else keys_of_transactions)
    ]
    received: list[tuple] = []
    last_id = "0"
    writer = threading.Thread(target=write)
    writer.start()
    for connection in range(51):
        with running.connect() as wire:
            events = watch(wire, Last_Event_ID=last_id)
            received += rows(events, 7 if connection < 50 else len(expected) - len(received))
            last_id = wire.last_id
    writer.join()

    assert received == expected


def test_a_client_knows_its_position_before_the_first_change(running):
    running.ask("PUT", f"{KEY}before", b"v")
    with running.connect() as wire:
        watch(wire)
        [position] = islice((line for line in wire.lines() if line.startswith("id: ")), 1)
    running.ask("PUT", f"{KEY}meanwhile", b"v")
    with running.connect() as wire:
        events = watch(wire, "?from_rev=1", Last_Event_ID=position.removeprefix("id: "))
        assert rows(events, 1) == [(2, "set", "meanwhile", "v")]


def test_the_position_moves_on_without_changes_under_the_prefix(running, monkeypatch):
    """Otherwise the history could end before the client connects again."""
    monkeypatch.setattr(watch_route, "POSITION_SECONDS", 0.01)
    with running.connect() as wire:
        watch(wire, "?prefix=a")
        running.ask("PUT", f"{KEY}b", b"v")
        assert "id: 1" in wire.lines()


def test_compacted_changes_are_reported_with_the_resume_position(running, store):
    for number in range(3):
        running.ask("PUT", f"{KEY}{number}", b"v")
    store.before = compacted_before(3)
    with running.connect() as wire:
        events = watch(wire, "?from_rev=1")
        event = next(events)
        assert (event.name, event.data["from_rev"], event.id) == ("compacted", 4, "3")
        assert "read the keys again" in event.data["message"]
        running.ask("PUT", f"{KEY}later", b"v")
        assert rows(events, 1) == [(4, "set", "later", "v")]


def test_a_position_of_a_replaced_cluster_is_reported(running, monkeypatch):
    """Revisions begin again in a new cluster."""
    monkeypatch.setattr(watch_route, "POSITION_SECONDS", 0.01)
    running.ask("PUT", f"{KEY}a", b"v")
    with running.connect() as wire:
        events = watch(wire, Last_Event_ID="500")
        event = next(events)
        assert (event.name, event.data["from_rev"], event.id) == ("compacted", 2, "1")
        running.ask("PUT", f"{KEY}later", b"v")
        assert rows(events, 1) == [(2, "set", "later", "v")]


def compacted_before(oldest):
    """Return a script that refuses watches from before this revision."""

    def refuse(request):
        if request["op"] == "watch" and request["from_rev"] < oldest:
            return refusal("compacted", oldest=oldest)
        return None

    return refuse


@pytest.mark.parametrize(
    ("query", "headers", "status"),
    [
        ("?from_rev=0", {}, 400),
        ("?from_rev=x", {}, 400),
        ("?from_rev=", {}, 400),
        ("?from_rev=null", {}, 400),
        (f"?from_rev={2**63}", {}, 400),
        ("?key=a", {}, 400),
        ("?prefix=a&prefix=b", {}, 400),
        (f"?prefix={'a' * 2305}", {}, 414),
        ("", {"Last-Event-ID": "x"}, 400),
        ("", {"Last-Event-ID": "-1"}, 400),
        ("", {"Last-Event-ID": "1.0"}, 400),
        ("", {"Last-Event-ID": str(2**63)}, 400),
    ],
)
def test_invalid_watch_position_is_refused(running, query, headers, status):
    answer = running.ask("GET", WATCH + query, **headers)

    assert (answer.status, bool(answer.error)) == (status, True)


def test_head_is_answered_without_a_stream(running):
    with running.connect() as wire:
        assert wire.ask("HEAD", WATCH).headers["content-type"] == "text/event-stream"
        assert wire.ask("GET", "/healthz").status == 200


def test_a_watch_without_a_leader_is_503():
    with (
        FakeNode(always(refusal("no_leader"))) as node,
        Running([node.endpoint], timeout_ms=100) as running,
    ):
        assert running.ask("GET", WATCH).status == 503


def test_streams_continue_when_the_nodes_change(store, monkeypatch):
    monkeypatch.setattr(watch_route, "POSITION_SECONDS", 0.05)
    with (
        FakeNode(store) as first,
        FakeNode(store) as second,
        Running([first.endpoint]) as running,
        running.connect() as wire,
    ):
        events = watch(wire)
        running.ask("PUT", f"{KEY}a", b"v")
        assert rows(events, 1) == [(1, "set", "a", "v")]
        running.use_nodes([second.endpoint])
        running.ask("PUT", f"{KEY}b", b"v")
        wait_until(lambda: any(request["op"] == "watch" for request in second.requests))
        assert rows(events, 1) == [(2, "set", "b", "v")]


def test_streams_are_limited_and_a_closed_one_frees_its_slot(store):
    with FakeNode(store) as node, Running([node.endpoint], streams=1) as running:
        with running.connect() as wire:
            watch(wire)
            refused = running.ask("GET", WATCH)
            assert (refused.status, refused.headers["retry-after"]) == (503, "1")
        with running.connect() as wire:
            wait_until(lambda: wire.ask("GET", WATCH).status == 200)


@pytest.mark.parametrize("end", ["error before the first event", "HEAD", "bad request"])
def test_a_stream_that_never_starts_does_not_count_against_the_limit(store, end):
    with FakeNode(store) as node, Running([node.endpoint], streams=1) as running:
        for _ in range(2):
            if end == "HEAD":
                with running.connect() as wire:  # The next request waits until the handler ends.
                    assert wire.ask("HEAD", WATCH).status == 200
                    assert wire.ask("GET", "/healthz").status == 200
            elif end == "bad request":
                assert running.ask("GET", WATCH, Last_Event_ID="x").status == 400
            else:
                store.before = lambda _: refusal("forbidden")
                assert "too many" not in running.ask("GET", WATCH).error[0]
                store.before = lambda _: None

        with running.connect() as wire:
            watch(wire)
            assert "too many" in running.ask("GET", WATCH).error[0]


def test_a_stream_without_events_sends_comments(running, monkeypatch):
    monkeypatch.setattr(event_streams, "HEARTBEAT_SECONDS", 0.01)
    with running.connect() as wire:
        watch(wire)
        assert ":" in wire.lines()


def test_streams_end_when_the_gateway_stops(running):
    with running.connect() as wire:
        events = watch(wire)
        running.begin_stop()
        assert list(events) == []


@pytest.mark.slow
def test_a_client_that_does_not_read_gets_all_events_later(running):
    with running.connect() as wire:
        events = watch(wire)
        for _ in range(100):
            running.ask("PUT", f"{KEY}large", b"x" * VALUE_BYTES)
        assert [row[0] for row in rows(events, 100)] == list(range(1, 101))


@pytest.mark.slow
def test_a_client_that_does_not_read_does_not_delay_a_stop():
    with gateway_with_store(stop_ms=600_000) as running, running.connect() as wire:
        watch(wire)
        for _ in range(100):
            running.ask("PUT", f"{KEY}large", b"x" * VALUE_BYTES)
        running.stop()
