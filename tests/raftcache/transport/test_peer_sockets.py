"""Peer sockets, with peers that move and with injected faults."""

from collections.abc import Callable, Iterator
from random import Random

import pytest
import zmq

from raftcache.protocol.fault_rules import FaultRule
from raftcache.transport.fault_injection import LinkFaults
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

from .peers import endpoint_of

WAIT_MS = 20_000
FRAME_BYTES_MAX = 10_000
Listen = Callable[..., PeerSockets]


@pytest.fixture
def listen(context: zmq.Context[Socket]) -> Iterator[Listen]:
    """Return a function that creates peer sockets, which are closed after the test."""
    made: list[PeerSockets] = []

    def new(endpoint: str = "tcp://127.0.0.1:*") -> PeerSockets:
        limits = {"frame_bytes_max": FRAME_BYTES_MAX, "connections_max": 20}
        made.append(PeerSockets(context, endpoint, **limits))
        return made[-1]

    yield new
    for one in made:
        if not one.router.closed:
            one.close()


def receive(peers: PeerSockets, count: int) -> list[bytes]:
    found: list[bytes] = []
    while len(found) < count:
        assert peers.router.poll(WAIT_MS), f"only {found} came"
        found += peers.receive(10)
    return found


def send(peers: PeerSockets, peer: str, frame: bytes) -> None:
    """Send a frame as soon as there is a connection."""
    wait_until(lambda: peers.send(peer, frame), pause_s=0.001)


def send_bulk(peers: PeerSockets, peer: str, frame: bytes) -> None:
    wait_until(lambda: peers.send(peer, frame, bulk=True), pause_s=0.001)


def test_frames_to_a_moved_peer_go_to_its_new_address(listen: Listen) -> None:
    sender, places = listen(), [listen() for _ in range(3)]

    for number, place in enumerate(places):
        sender.follow({"n2#1": endpoint_of(place)})
        send(sender, "n2#1", b"frame %d" % number)
        send_bulk(sender, "n2#1", b"chunk %d" % number)

        assert sorted(receive(place, 2)) == [b"chunk %d" % number, b"frame %d" % number]

    assert [place.receive(10) for place in places] == [[], [], []]


def test_only_unsendable_frames_are_reported_as_dropped(listen: Listen) -> None:
    sender, place = listen(), listen()
    sender.follow({"n2#1": endpoint_of(place)})
    send(sender, "n2#1", b"there is a connection")

    assert not sender.send("n3#1", b"nobody")
    assert not sender.send("n3#1", b"nobody", bulk=True)
    assert sender.send("n2#1", b"somebody")


def test_messages_that_no_peer_sends_are_dropped_whole(
    listen: Listen, context: zmq.Context[Socket]
) -> None:
    place = listen()
    stranger = context.socket(zmq.DEALER)
    stranger.connect(endpoint_of(place))
    for count in (2, 1, 3, 7, 1):
        stranger.send_multipart([b"%d" % count] * count)
    stranger.send(b"last")

    assert receive(place, 3) == [b"1", b"1", b"last"]
    stranger.close(0)


def test_frame_size_limit_is_exact(listen: Listen) -> None:
    sender, place = listen(), listen()
    sender.follow({"n2#1": endpoint_of(place)})

    send(sender, "n2#1", bytes(FRAME_BYTES_MAX))
    assert receive(place, 1) == [bytes(FRAME_BYTES_MAX)]

    send(sender, "n2#1", bytes(FRAME_BYTES_MAX + 1))

    def send_next():
        sender.send("n2#1", b"next")
        place.router.poll(1)
        return place.receive(10)

    assert set(wait_until(send_next)) == {b"next"}


def test_delayed_frame_is_released_to_its_original_destination(listen: Listen) -> None:
    now_ms = 0.0
    sender, place = listen(), listen()
    sender.follow({"n2#1": endpoint_of(place)})
    send(sender, "n2#1", b"connected")
    send_bulk(sender, "n2#1", b"connected")
    assert receive(place, 2) == [b"connected"] * 2
    sender.faults = faults = LinkFaults(Random(1), lambda: now_ms)
    for round_ms in (0.0, 100.0):
        now_ms = round_ms
        faults.replace([FaultRule(peer="n2", direction="out", delay_ms=10)])
        assert sender.send("n2#1", b"frame")
        sender.send("n2#1", b"chunk", bulk=True)
        assert sender.release() == []
        assert place.receive(10) == []

        now_ms += 10

        assert sender.release() == []
        assert sorted(receive(place, 2)) == [b"chunk", b"frame"]
        faults.replace([])
        sender.send("n2#1", b"direct")
        assert receive(place, 1) == [b"direct"]
