"""A node says why it can't connect, and only a long round trip lengthens its time limits."""

import logging
import socket as sockets
from contextlib import closing

import pytest
import zmq

from raftcache.common.system.tcp_state import round_trip_ms
from raftcache.transport import link_probe, peer_connection
from raftcache.transport.link_probe import INTERVAL_MS, QUIET_MS, LinkProbe
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

from .peers import PEER, Clock, endpoint_of, is_reached, listening

WEEK_MS = 7 * 24 * 3_600_000


@pytest.fixture
def clock(context):
    with closing(listening(context)) as peers:
        yield Clock(peers)


@pytest.fixture
def listener():
    """Like a paused node, it completes no handshake."""
    with sockets.create_server(("127.0.0.1", 0)) as server:
        yield server


def address_of(listener):
    return f"tcp://127.0.0.1:{listener.getsockname()[1]}"


def probe_once(probe, address, now_ms):
    def has_ended():
        probe.on_tick(now_ms, address, is_connected=False)
        return probe._socket is None

    probe.is_wanted = True
    wait_until(has_ended)


@pytest.mark.parametrize(
    ("before", "round_trips_ms", "after"),
    [
        (1, [0], 1),
        (1, [249], 1),
        (1, [600, 600], 3),
        (1, [900, 1], 1),  # The first packet has waited for the host's return.
        (3, [499], 3),
        (3, [2_000, 2_000], 9),
        (3, [1], 1),
    ],
)
def test_the_limits_follow_the_round_trip(listener, monkeypatch, before, round_trips_ms, after):
    left = list(round_trips_ms)
    monkeypatch.setattr(link_probe, "round_trip_ms", lambda _: left.pop(0))
    probe = LinkProbe("")
    probe.scale = before

    probe_once(probe, address_of(listener), 0)

    assert (probe.scale, left) == (after, [])


@needs_linux
def test_a_probe_cannot_take_the_port_of_a_peer_on_this_host(listener):
    probe = LinkProbe("")
    probe.is_wanted = True

    probe.on_tick(0, address_of(listener), is_connected=False)

    with closing(probe), listener.accept()[0] as connection:
        assert connection.getpeername()[0] != listener.getsockname()[0]


def test_the_kernel_measures_the_round_trip_to_a_paused_process(listener):
    with sockets.create_connection(listener.getsockname()) as connection:
        assert round_trip_ms(connection) < link_probe.ANSWER_MS


def test_a_distant_peer_that_restarts_keeps_its_limits(listener):
    address, probe = address_of(listener), LinkProbe("")
    listener.close()
    probe.scale = 3

    probe_once(probe, address, 0)

    assert probe.scale == 3


def test_both_connections_to_a_distant_peer_get_longer_limits(context, clock, monkeypatch):
    monkeypatch.setattr(link_probe, "round_trip_ms", lambda _: 600)
    with sockets.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        clock.peers.connect(PEER, address_of(listener))
        listener.accept()[0].close()
        clock.until(lambda: clock.peers._connections[PEER].probe.scale == 3)

    with closing(listening(context, port)) as peer:
        is_reached(clock, peer)
        connection = clock.peers._connections[PEER]
        for dealer in (connection.dealer, connection.bulk):
            assert dealer.getsockopt(zmq.HANDSHAKE_IVL) == 3 * peer_connection.HANDSHAKE_MS


def test_an_open_connection_is_not_replaced_for_longer_limits(context, clock):
    with closing(listening(context)) as peer:
        clock.peers.connect(PEER, endpoint_of(peer))
        is_reached(clock, peer)
        connection = clock.peers._connections[PEER]

        connection.probe.scale = 2
        clock.pass_by(100)

        assert clock.peers._connections[PEER] is connection


def test_each_reason_is_logged_once_for_each_outage(listener, caplog):
    caplog.set_level(logging.INFO)
    address = address_of(listener)
    listener.close()
    probe = LinkProbe(address)

    for began_ms in (0, 2 * WEEK_MS):
        probe.on_tick(began_ms, address, is_connected=True)
        caplog.clear()
        probe_once(probe, address, began_ms + INTERVAL_MS)
        assert not caplog.messages
        for later_ms in (QUIET_MS, WEEK_MS):
            probe_once(probe, address, began_ms + later_ms)
            probe.report("Another reason")
        probe.on_tick(began_ms + WEEK_MS, address, is_connected=True)

        assert [message.partition(";")[0] for message in caplog.messages] == [
            f"can't connect to {address}: Connection refused",
            f"can't connect to {address}: Another reason",
            f"connected to {address}",
        ]


def test_a_peer_that_may_be_gone_for_good_is_not_logged(clock, listener, caplog):
    with sockets.create_server(("127.0.0.1", 0)) as removed:
        address, gone = address_of(listener), address_of(removed)
    listener.close()
    clock.peers.follow({"removed": gone, PEER: address}, {"removed"})

    clock.until(lambda: f"can't connect to {address}" in caplog.text)
    clock.peers._connections["removed"].probe.report("Another reason")

    assert [message for message in caplog.messages if address not in message] == []


def test_a_paused_peer_is_not_blamed_for_its_key(clock, listener, monkeypatch, caplog):
    monkeypatch.setattr(peer_connection, "HANDSHAKE_MS", 1)
    monkeypatch.setattr(peer_connection, "_TIMED_OUT_SHARE", 0)
    clock.peers.connect(PEER, address_of(listener))

    clock.until(lambda: "The handshake timed out" in caplog.text)

    connection = clock.peers._connections[PEER]
    assert (connection._failures, connection.probe.scale) == (0, 1)


def test_another_program_at_the_port_is_logged(context, clock, caplog):
    with context.socket(zmq.REP) as stranger:
        stranger.setsockopt(zmq.PLAIN_SERVER, 1)
        clock.peers.connect(
            PEER, f"tcp://127.0.0.1:{stranger.bind_to_random_port('tcp://127.0.0.1')}"
        )

        clock.until(lambda: "The handshake failed" in caplog.text)
