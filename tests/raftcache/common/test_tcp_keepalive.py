"""The kernel limits the silence of every TCP connection."""

import socket
from contextlib import closing
from types import SimpleNamespace

import pytest
import zmq

from raftcache.client.connections.shared.event_subscription import EventSubscription
from raftcache.common.system.tcp_keepalive import SILENCE_SECONDS
from raftcache.gateway.http.listener import listen
from raftcache.transport.peer_sockets import PeerSockets
from tests.support.nowhere import NOWHERE
from tests.support.skips import needs_linux


@needs_linux
def test_accepted_http_connections_are_probed_and_may_leave_data_unread():
    with listen("127.0.0.1", 0) as listener:
        listener.listen()
        with socket.create_connection(listener.getsockname()), listener.accept()[0] as accepted:
            limit_ms = accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
            assert limit_ms == 0
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT) == 4
            assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
                assert accepted.getsockopt(socket.IPPROTO_TCP, option) == SILENCE_SECONDS / 5


@pytest.mark.parametrize(("host", "seconds"), [("127.0.0.1", SILENCE_SECONDS), ("[::1]", 2)])
def test_a_connection_to_a_peer_on_another_host_has_a_short_limit(host, seconds):
    with (
        zmq.Context() as context,
        closing(
            PeerSockets(context, "tcp://127.0.0.1:*", frame_bytes_max=1_000, connections_max=1)
        ) as peers,
        peers._dealer(f"tcp://{host}:1", "") as dealer,
    ):
        assert dealer.getsockopt(zmq.TCP_MAXRT) == seconds * 1_000


def test_a_subscription_sends_no_heartbeats(monkeypatch):
    """With a full receive queue, libzmq would abort the process when the connection breaks."""
    public, secret = (key.decode() for key in zmq.curve_keypair())
    keys = SimpleNamespace(public=public, secret=secret, cluster=[public])
    monkeypatch.setattr(EventSubscription, "_read_keys", lambda _: keys)
    with closing(EventSubscription([b"raft"], "key.json")) as subscription:
        subscription.connect([f"tcp://{NOWHERE}"])
        [subscriber] = subscription._subscribers
        assert subscriber.socket.getsockopt(zmq.HEARTBEAT_IVL) == 0
        assert subscriber.socket.getsockopt(zmq.TCP_KEEPALIVE) == 1
