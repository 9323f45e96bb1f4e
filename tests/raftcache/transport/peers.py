"""Peer sockets on the loopback interface, with a virtual clock."""

import socket as sockets
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import zmq

from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.socket_options import Socket
from tests.support.waiting import BOUND_S

PEER = "n2#1"
BOUND_MS = int(BOUND_S * 1_000)
STEP_MS = 20
"""The virtual time that passes with each poll."""


class Clock:
    """A virtual clock that drives the sockets."""

    def __init__(self, peers: PeerSockets) -> None:
        self.peers = peers
        self.now_ms = 1_000

    def until(self, condition: Callable[[], object]) -> None:
        """Let ticks pass until the condition is true."""
        for _ in range(BOUND_MS):
            if condition():
                return
            self.now_ms += STEP_MS
            self.peers.replace_dead(self.now_ms)
            self.peers.router.poll(1)
        pytest.fail("the condition never became true")

    def pass_by(self, ms: int) -> None:
        end_ms = self.now_ms + ms
        self.until(lambda: self.now_ms >= end_ms)


def listening(context: zmq.Context[Socket], port: int | str = "*") -> PeerSockets:
    endpoint = f"tcp://127.0.0.1:{port}"
    return PeerSockets(context, endpoint, frame_bytes_max=10_000, connections_max=10)


def is_reached(clock: Clock, peer: PeerSockets) -> None:
    """Wait until a frame arrives, and one of a snapshot too."""
    for send in (clock.peers.send, partial(clock.peers.send, bulk=True)):
        arrives(clock, peer, send)


def arrives(clock: Clock, peer: PeerSockets, send: Callable[[str, bytes], object]) -> None:
    def has_come() -> bool:
        send(PEER, b"hello")
        return bool(peer.receive(10))

    clock.until(has_come)


def count_descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


def endpoint_of(peers: PeerSockets) -> str:
    endpoint = peers.router.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(endpoint, bytes)
    return endpoint.rstrip(b"\0").decode()


def is_free(port: int) -> bool:
    with suppress(OSError), sockets.create_server(("127.0.0.1", port)):
        return True
    return False
