"""Another program at a peer's port: the peer is reached again as soon as it is back."""

import socket as sockets
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from functools import partial

import pytest
import zmq

from raftcache.transport.peer_connection import SILENCE_MS, PeerConnection
from raftcache.transport.socket_options import Socket
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

from .peers import (
    PEER,
    STEP_MS,
    Clock,
    count_descriptors,
    is_free,
    is_reached,
    listening,
)

GREETING = b"\xff" + bytes(8) + b"\x7f"
HTTP = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 11\r\n\r\nBad Request"
ANSWERS = {
    "nothing": b"",
    "a few bytes": b"hello\n",
    "HTTP": HTTP,
    "much": HTTP * 50_000,
    "a later ZMTP mechanism": GREETING + b"\x03\x00PLAIN" + bytes(47),
    "ZMTP 2.0": GREETING + b"\x01\x05\x00\x00",
    "an endless frame": GREETING + b"\x01\x05\x00\x00\x02" + b"\x7f" * 8,
}


@pytest.fixture
def clock(context: zmq.Context[Socket]) -> Iterator[Clock]:
    with closing(listening(context)) as peers:
        yield Clock(peers)


def answer_all(listener: sockets.socket, answer: bytes, opened: ExitStack, *, keep: bool) -> None:
    """Accept connections and answer on them, until the listener is closed."""
    with suppress(OSError):
        while True:
            connection = opened.enter_context(listener.accept()[0])
            connection.settimeout(0.2)
            with suppress(OSError):
                connection.sendall(answer)
            if not keep:
                connection.close()


@pytest.mark.slow
@pytest.mark.parametrize("keep", [True, False], ids=["stays connected", "hangs up"])
@pytest.mark.parametrize("answer", ANSWERS.values(), ids=ANSWERS)
def test_peer_is_reached_after_a_non_zeromq_program_used_its_port(
    context: zmq.Context[Socket], clock: Clock, answer: bytes, *, keep: bool
) -> None:
    for _ in range(2):
        listener = sockets.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        with ExitStack() as opened:
            thread = threading.Thread(
                target=answer_all, args=(listener, answer, opened), kwargs={"keep": keep}
            )
            thread.start()
            clock.peers.follow({PEER: f"tcp://127.0.0.1:{port}"})
            clock.pass_by(2 * SILENCE_MS)
            listener.shutdown(sockets.SHUT_RDWR)
            thread.join()
            listener.close()

            with closing(listening(context, port)) as peer:
                is_reached(clock, peer)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [zmq.PUB, zmq.PULL, zmq.REP, zmq.DEALER])
def test_peer_is_reached_after_another_zeromq_socket_used_its_port(
    context: zmq.Context[Socket], clock: Clock, kind: int
) -> None:
    for _ in range(2):
        stranger = context.socket(kind)
        port = stranger.bind_to_random_port("tcp://127.0.0.1")
        clock.peers.follow({PEER: f"tcp://127.0.0.1:{port}"})
        clock.pass_by(SILENCE_MS)
        stranger.close(linger=0)

        wait_until(partial(is_free, port))
        with closing(listening(context, port)) as peer:
            is_reached(clock, peer)


def test_connection_is_replaced_if_the_remote_socket_sends_replies(
    context: zmq.Context[Socket], clock: Clock
) -> None:
    stranger = context.socket(zmq.DEALER)
    port = stranger.bind_to_random_port("tcp://127.0.0.1")
    clock.peers.connect(PEER, f"tcp://127.0.0.1:{port}")
    clock.until(lambda: clock.peers.send(PEER, b"hello"))
    first = clock.peers._connections[PEER].dealer
    clock.pass_by(2 * SILENCE_MS)
    assert clock.peers._connections[PEER].dealer is first

    stranger.send(b"an answer")
    clock.until(lambda: clock.peers._connections[PEER].dealer is not first)
    assert first.closed
    stranger.close(linger=0)


@pytest.mark.parametrize("began_ms", [0, 1, 10**12])
def test_silent_socket_is_replaced_exactly_at_the_timeout(
    context: zmq.Context[Socket], began_ms: int
) -> None:
    with closing(PeerConnection(context.socket(zmq.DEALER), "", "")) as connection:
        assert not connection.must_be_replaced(began_ms)
        assert not connection.must_be_replaced(began_ms + SILENCE_MS - 1)
        assert connection.must_be_replaced(began_ms + SILENCE_MS)


def test_each_disconnect_is_reported_once(context: zmq.Context[Socket]) -> None:
    dealer = context.socket(zmq.DEALER)
    listener = sockets.create_server(("127.0.0.1", 0))
    with listener, closing(PeerConnection(dealer, "", "")) as connection:
        dealer.connect(f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        for _ in range(3):
            listener.accept()[0].close()
            wait_until(connection.take_end)
            assert not connection.is_complete


@pytest.mark.parametrize("is_paused", [True, False])
@pytest.mark.slow
def test_the_socket_of_a_peer_that_is_down_or_paused_is_kept(
    clock: Clock, *, is_paused: bool
) -> None:
    with sockets.create_server(("127.0.0.1", 0)) as paused:
        port = paused.getsockname()[1]
        if not is_paused:
            paused.close()
        clock.peers.connect(PEER, f"tcp://127.0.0.1:{port}")
        first = clock.peers._connections[PEER].dealer
        for _ in range(SILENCE_MS // 100 + 10):  # in real time, because libzmq has its own timers
            clock.peers.router.poll(100)
            clock.now_ms += 100
            clock.peers.replace_dead(clock.now_ms)
    assert clock.peers._connections[PEER].dealer is first


@pytest.mark.slow
def test_sockets_are_replaced_at_a_bounded_rate_and_leave_nothing_open(
    context: zmq.Context[Socket], clock: Clock
) -> None:
    stranger = context.socket(zmq.PUB)
    port = stranger.bind_to_random_port("tcp://127.0.0.1")
    clock.peers.connect(PEER, f"tcp://127.0.0.1:{port}")
    seen = {id(clock.peers._connections[PEER].dealer): clock.peers._connections[PEER].dealer}
    clock.pass_by(2 * SILENCE_MS)
    before = count_descriptors()
    for _ in range(6 * SILENCE_MS // STEP_MS):
        clock.pass_by(STEP_MS)
        seen[id(clock.peers._connections[PEER].dealer)] = clock.peers._connections[PEER].dealer

    assert 2 < len(seen) <= 9
    clock.until(lambda: count_descriptors() <= before + 3)
    stranger.close(linger=0)


@pytest.mark.processes
def test_no_socket_connects_to_itself() -> None:
    """The kernel may choose the port of a peer that is down for the connection to it."""
    unshare = ["unshare", "--map-root-user", "--net", sys.executable]
    done = subprocess.run(
        [*unshare, "-m", "tests.raftcache.transport.own_connection"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode == 2 or done.stderr.startswith("unshare: "):
        pytest.skip(f"needs a kernel with user namespaces: {done.stderr}")
    assert done.returncode == 0, done.stderr
