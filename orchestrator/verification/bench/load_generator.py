"""Generates load on one endpoint from one process, with a fixed number of requests under way.

Each slot sends its next request when it has the reply to the previous request. The latencies are
therefore those of a busy server, not of an overloaded one.

The file descriptors of the sockets are polled, as the nodes do it: asking each of 64 sockets, as
``zmq.Poller`` does, takes longer than sending and receiving. ZeroMQ reports new messages only once,
and sending consumes such a report, too. A REQ socket has none to lose, because its reply follows
its request. A DEALER socket is read until it is empty, or checked again.
"""

import selectors
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import cycle
from typing import Final, Protocol

import msgspec
import zmq

from raftcache.client.client_key import ClientKey
from raftcache.transport.socket_options import FD, NOBLOCK, Socket, sender_of

from ...errors import CheckFailed, TryAgain
from .loads import ID, NOT_OK, OK, SLOT_DIGITS, Load, Request, slot_digits, whole

SILENCE_SECONDS: Final = 10
TICK_SECONDS: Final = 0.25
_AT: Final = len(ID)
_MORE: Final = int(zmq.SNDMORE)


class Meter(Protocol):
    """Is called for each reply."""

    def note(self, sent: float, now: float) -> bool:
        """Record when a request was sent and answered; return whether to continue."""


class Clock:
    """Counts the replies after the warm-up. ``tick`` receives the present number."""

    def __init__(
        self, warm_up: float, seconds: float, tick: Callable[[int, float], None] = lambda *_: None
    ) -> None:
        self.began = time.perf_counter()
        self.begin = self.began + warm_up
        self.end = self.begin + seconds
        self.latencies: list[float] = []
        self.answered = 0
        self._tick = tick
        self._next_tick = self.began + TICK_SECONDS

    def note(self, sent: float, now: float) -> bool:
        """Count one reply; return False when the time is over.

        On a very busy host there may be no reply in time. Then the first one ends the measurement,
        because a low result is better than none.
        """
        self.answered += 1
        is_late = now >= self.end
        if is_late and self.latencies:
            return False
        if sent >= self.begin:
            self.latencies.append(now - sent)
            if is_late:
                self.end = now
                return False
        if now >= self._next_tick:
            self._next_tick = now + TICK_SECONDS
            self._tick(self.answered, now - self.began)
        return True


def drive(
    endpoint: str,
    load: Load,
    requests: Sequence[Request],
    clock: Meter,
    key: ClientKey | None = None,
) -> None:
    """Keep every slot busy until the clock says stop.

    Raises:
        TryAgain: there was no reply for ten seconds.
        CheckFailed: a request was refused. The message says why.
    """
    context: zmq.Context[Socket] = zmq.Context()
    context.set(zmq.MAX_SOCKETS, load.clients + 10)
    sockets = []
    try:
        for _ in range(load.clients):
            made = context.socket(zmq.REQ if load.in_flight == 1 else zmq.DEALER)
            sockets.append(made)
            made.setsockopt(zmq.LINGER, 0)
            # With low marks libzmq would report every message that was sent.
            made.setsockopt(zmq.SNDHWM, 0)
            made.setsockopt(zmq.RCVHWM, 0)
            if key is not None:
                key.encrypt(made, endpoint)
            made.connect(endpoint)
        _keep_busy(endpoint, sockets, load, requests, clock)
    finally:
        for client_socket in sockets:
            client_socket.close(0)
        context.term()


class _Connection:
    """A socket, and when the request in each of its slots was sent."""

    def __init__(self, socket: Socket, window: int) -> None:
        self.sent = [0.0] * window
        self._window = window
        self._recv = socket.recv
        self._send = sender_of(socket)

    def send(self, slot: int, request: bytes, now: float) -> None:
        """Send a request in a slot."""
        self.sent[slot] = now
        if self._window > 1:
            self._send(b"", _MORE)
        self._send(request, 0)

    def answers(self) -> Iterator[bytes]:
        """Yield the replies that have arrived.

        One for a REQ socket, one for each slot of a DEALER.
        """
        recv = self._recv
        try:
            for _ in range(self._window):
                if self._window > 1:
                    recv(NOBLOCK)
                yield recv(NOBLOCK)
        except zmq.Again:
            return


def _keep_busy(
    endpoint: str,
    sockets: Sequence[Socket],
    load: Load,
    requests: Sequence[Request],
    clock: Meter,
) -> None:
    window = load.in_flight
    slots = [slot_digits(slot) for slot in range(window)]
    supply = cycle(requests)
    connections: dict[int, _Connection] = {}
    with selectors.DefaultSelector() as selector:
        for client_socket in sockets:
            descriptor = int(client_socket.getsockopt(FD))
            connections[descriptor] = connection = _Connection(client_socket, window)
            for slot in range(window):
                connection.send(slot, whole(next(supply), slot), time.perf_counter())
            selector.register(descriptor, selectors.EVENT_READ)
        heard = time.perf_counter()
        left = set(connections)
        while time.perf_counter() - heard < SILENCE_SECONDS:
            told = [key.fd for key, _ in selector.select(0 if left else SILENCE_SECONDS)]
            ready = left.union(told)
            left = set()
            for descriptor in ready:
                connection = connections[descriptor]
                answered = 0
                for frame in connection.answers():
                    answered += 1
                    heard = now = time.perf_counter()
                    slot = slot_in(frame)
                    if not clock.note(connection.sent[slot], now):
                        return
                    request = next(supply)
                    connection.send(slot, request.head + slots[slot] + request.tail, now)
                if answered == window > 1:
                    left.add(descriptor)
    raise TryAgain(f"{endpoint} has not answered for {SILENCE_SECONDS} s")


def slot_in(frame: bytes) -> int:
    """Check that a reply is ``ok`` and complete; return the slot in its id.

    Raises:
        CheckFailed: the reply is an error, or incomplete. The message is that of the node.
    """
    at = frame.find(ID)
    if at < 0 or OK not in frame or NOT_OK in frame:
        raise CheckFailed(f"a request was refused: {_reason(frame)}")
    return int(frame[at + _AT : at + _AT + SLOT_DIGITS])


def _reason(frame: bytes) -> str:
    try:
        reply = msgspec.msgpack.decode(frame)
    except msgspec.DecodeError:
        return "the answer can't be read"
    failed = [reply, *reply.get("results", [])]
    return next(
        (
            f"{result['error']}: {result['message']}"
            for result in failed
            if result.get("ok") is False
        ),
        "no reason was given",
    )
