"""In a failover, a call opens spare connections only where they save time."""

import math

import pytest

from raftcache.client.connections.blocking import transport
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.response_times import RoutingLimits
from raftcache.client.requests.routing import (
    NEARBY_MS,
    ConnectionLost,
    Kind,
    NoAnswer,
    NotSent,
    OkReply,
    RoutedCall,
    Routing,
)
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, found
from tests.support.node_scripts import always
from tests.support.waiting import BOUND_S

A, B, C = LOCAL = ("tcp://127.0.0.1:1", "tcp://localhost:2", "tcp://[::1]:3")
NOT_QUICK = [
    {"key": "a credential"},
    {"endpoints": (A, B, "tcp://elsewhere:3")},
    {"replies_ms": [NEARBY_MS]},
    {"replies_ms": []},
]


def new_call(endpoints=LOCAL, key=None, replies_ms=(NEARBY_MS - 0.1, 900), **options):
    """Return a call of a client whose earlier calls to the leader A took ``replies_ms``."""
    routing = Routing(endpoints, leader=A, key=key)
    for taken_ms in replies_ms:
        attempt(RoutedCall(routing, Kind.ONCE, 5_000), OkReply(A), taken_ms)
    return RoutedCall(routing, deadline_ms=5_000, **{"kind": Kind.ONCE, **options})


def attempt(call, outcome, taken_ms=1):
    call.settle(taken_ms, outcome, call.next_step(0).endpoint)


@pytest.mark.parametrize("options", NOT_QUICK, ids=str)
def test_encrypted_or_distant_nodes_are_connected_ahead_unless_they_have_refused(options):
    call = new_call(**options)
    assert call.to_connect_ahead([]) == []
    attempt(call, NotSent("refused"))

    assert call.to_connect_ahead([]) == list(call.routing.endpoints[1:])
    assert call.to_connect_ahead([]) == []


@pytest.mark.parametrize("crash", [ConnectionLost(), NotSent("refused")], ids=str)
def test_quick_connections_are_opened_ahead_only_after_a_silence(crash):
    call = new_call()
    attempt(call, crash)
    assert call.to_connect_ahead([]) == []

    attempt(call, NoAnswer())
    assert C in call.to_connect_ahead([B])


@pytest.mark.parametrize(
    "options",
    [*NOT_QUICK, {"kind": Kind.MUTATION}, {"pinned": A}, {"endpoints": [A]}, {"endpoints": [B, C]}],
    ids=str,
)
def test_the_leader_is_not_skipped_if_a_wrong_guess_is_costly(options):
    assert not new_call(**options).may_skip(A)


def test_only_the_leader_is_skipped():
    assert list(filter(new_call().may_skip, LOCAL)) == [A]


def lose_connection(client, leader, idle_ms=-math.inf):
    """End the connection of a nearby client to its leader, which was last used ``idle_ms`` ago."""
    patient_ms = BOUND_S * 1_000
    routing = client._routing
    routing.options = routing.response_times.options = RoutingLimits(
        connect_ms=patient_ms, silence_ms_min=patient_ms, silence_ms_max=patient_ms
    )
    routing.leader = leader.endpoint
    routing.nodes.round_trip.record(0)
    leader.in_thread(leader.disconnect)
    idle = client._drivers._main.transport._connections[leader.endpoint]
    client.until(lambda: idle.has_ended() and not idle.has_work(sending=True))
    idle.used_ms = now_ms() - idle_ms


def test_a_call_that_has_lost_its_leader_opens_one_connection(monkeypatch):
    def connect(context, endpoint, *arguments):
        opened.append(endpoint)
        return connection_class(context, endpoint, *arguments)

    opened, connection_class, script = [], transport.Connection, always(found(b"v"))
    with (
        FakeNode(script) as leader,
        FakeNode(script) as second,
        FakeNode(script) as third,
        connected("sync", leader, second, third) as client,
    ):
        lose_connection(client, leader)
        monkeypatch.setattr(transport, "Connection", connect)

        assert client.get("k") == b"v"
        assert opened == [second.endpoint]


def test_a_leader_that_has_had_time_to_restart_is_asked_first():
    with (
        FakeNode(always(found(b"v"))) as leader,
        FakeNode(always(found(b"other"))) as second,
        connected("sync", leader, second) as client,
    ):
        lose_connection(client, leader, idle_ms=1_000)

        assert client.get("k") == b"v"


def test_a_skipped_leader_is_asked_if_the_others_are_down():
    with FakeNode(always(found(b"v"))) as leader:
        with FakeNode(always(found(b"other"))) as stopped:
            pass
        with connected("sync", leader, stopped) as client:
            lose_connection(client, leader)

            assert client.get("k") == b"v"
