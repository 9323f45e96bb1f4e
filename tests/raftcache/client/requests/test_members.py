"""A client learns the members, and uses them while the endpoints that it was given fail."""

import os
from types import SimpleNamespace

import msgspec
import pytest

from raftcache.client.connections.shared.connection import Connection
from raftcache.client.requests import members
from raftcache.client.requests.members import REFRESH_MS, KnownNodes
from raftcache.client.requests.routing import Kind, NotSent, OkReply, Pause, RoutedCall, Routing
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, found, leader_at, refusal
from tests.support.memory_node import MemoryNode, serving
from tests.support.memory_store import MemoryStore
from tests.support.node_scripts import always

GIVEN, NEW, OTHER = (f"tcp://127.0.0.1:{port}" for port in (1, 2, 3))


def listing(*endpoints, leader=GIVEN):
    return {"members": [{"client": one} for one in endpoints], **leader_at(leader)}


def test_calls_and_watches_continue_at_a_member_when_the_given_node_is_gone(kind):
    store = MemoryStore()
    with serving(store) as (new,):
        old = MemoryNode(store=store)
        old.members = [old.endpoint, new.endpoint]
        with connected(kind, old, timeout=60) as client:
            with old:
                watch = client.watch("k", from_rev=client.set("k", "v") + 1)
            client.set("k", "w")
            assert client.run(watch.next(60)).value == b"w"


def test_a_member_is_asked_when_the_given_node_has_no_leader(kind):
    with (
        FakeNode(always(refusal("no_leader") | leader_at(None))) as removed,
        FakeNode(always(found(b"v"))) as new,
        connected(kind, removed, timeout=60) as client,
    ):
        removed.members = [new.endpoint]
        assert client.get("k") == b"v"


def test_members_are_neither_learned_from_a_named_node_nor_used_without_need(kind, monkeypatch):
    monkeypatch.setattr(members, "REFRESH_MS", 0)
    with (
        FakeNode(always(found(b"v") | leader_at(None))) as given,
        FakeNode(always(found(b"v") | leader_at(None))) as foreign,
        connected(kind, given, timeout=60) as client,
    ):
        given.members, foreign.members = [given.endpoint, NEW], [OTHER]
        assert [client.get("k") for _ in range(5)] == [b"v"] * 5
        client.status(foreign.endpoint)

        assert client.inner._routing.nodes.learned == (NEW,)
        assert len(given.requests) == 5


def test_members_are_asked_for_after_the_interval_and_once_for_an_unknown_leader():
    nodes, connection = KnownNodes([GIVEN]), SimpleNamespace(is_named=False)

    def asks(leader, now_ms, *, is_sent=True):
        sent = []
        connection.try_send = lambda request: sent.append(request) or is_sent
        nodes.ask(connection, leader, now_ms)
        return bool(sent)

    assert asks(None, 0, is_sent=False)
    assert asks(None, 0)
    assert not asks(GIVEN, REFRESH_MS - 1)
    assert asks(GIVEN, REFRESH_MS)
    assert asks(NEW, REFRESH_MS)
    assert not asks(NEW, REFRESH_MS)


def test_no_request_overtakes_the_name_when_a_connection_becomes_ready(kind, monkeypatch):
    try_send = Connection.try_send
    sent = []

    def refuse_the_first_names(connection, request):
        op = msgspec.msgpack.decode(request)["op"]
        sent.append(op)
        return (op != "members" or sent.count(op) > 1) and try_send(connection, request)

    monkeypatch.setattr(Connection, "try_send", refuse_the_first_names)
    with MemoryNode() as node, connected(kind, node, timeout=60) as client:
        client.get("k")

    assert sent[: sent.index("get")].count("members") >= 2


def test_each_connection_is_named_once():
    nodes, sent = KnownNodes([GIVEN]), []

    def send(request):
        sent.append(msgspec.msgpack.decode(request).get("client"))
        return True

    first, second = (SimpleNamespace(is_named=False, try_send=send) for _ in range(2))
    for connection in (first, first, second, second):
        nodes.ask(connection, GIVEN, 0)

    name = f"{os.uname().nodename}:{os.getpid()}"
    assert sent == [name, name]


@pytest.mark.parametrize(
    ("reply", "learned"),
    [
        (listing(GIVEN, OTHER, "ipc://admin"), (OTHER,)),
        (listing(OTHER, leader=None), (NEW,)),
        (refusal("overloaded"), (NEW,)),
        ({"members": [7]}, (NEW,)),
    ],
)
def test_only_a_list_from_a_node_with_a_leader_replaces_the_members(reply, learned):
    nodes = KnownNodes([GIVEN])
    nodes.learn(listing(NEW, leader=None))

    nodes.learn(reply)

    assert nodes.learned == learned


@pytest.mark.parametrize("back_ms", [1, 1_000, 60_000])
def test_each_unreachable_member_delays_the_return_of_the_given_node_by_one_attempt(back_ms):
    routing = Routing([GIVEN])
    routing.nodes.learn(listing(NEW, OTHER))
    call, now_ms = RoutedCall(routing, Kind.READ, 100_000), 0
    while True:
        step = call.next_step(now_ms)
        if isinstance(step, Pause):
            now_ms = step.until_ms
        elif step.endpoint == GIVEN and now_ms >= back_ms:
            break
        else:
            now_ms = now_ms if step.endpoint == GIVEN else step.connect_by_ms
            call.settle(now_ms, NotSent("down"), step.endpoint)
    call.settle(now_ms, OkReply(None), GIVEN)

    assert now_ms <= back_ms + 2 * routing.options.connect_ms + routing.options.backoff_ms_max
    assert routing.choose(now_ms + 60_000) == (GIVEN, now_ms + 60_000)
