"""Waits for many sockets with one system call, and monitors their connections.

``zmq.Poller`` checks every socket before and after it waits, with two system calls per check. That
is more work than the step of the event loop that then reads one message. This poller waits for the
sockets' file descriptors and checks no socket.

But libzmq signals a descriptor only once, and only for events after the socket was last found
empty. Therefore:

- A newly registered socket is checked once.
- After a signal, the caller reads until the socket is empty, or calls :meth:`Poller.recheck`.
- Sending may consume the signal, so it does the same for a socket that it has sent on.
"""

import select
import struct
from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

import zmq

from .socket_options import EVENTS, FD, NOBLOCK, POLLIN, Socket

Source: TypeAlias = Socket | int
"""A ZeroMQ socket or a file descriptor."""


def has_input(socket: Socket) -> bool:
    """Return whether a socket has a message to receive."""
    return bool(int(socket.getsockopt(EVENTS)) & POLLIN)


class Poller:
    """Waits until a source may be ready."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._sources: dict[int, Source] = {}
        self._checks: dict[Socket, Callable[[Socket], bool]] = {}
        self._paused: set[Socket] = set()

    def register(self, source: Source, flags: int = zmq.POLLIN) -> None:
        """Add a source. ``flags`` apply to file descriptors; sockets signal all events."""
        descriptor = _descriptor_of(source)
        self._sources[descriptor] = source
        if not isinstance(source, int):
            self.recheck(source)
        is_output = isinstance(source, int) and flags & zmq.POLLOUT
        self._poll.register(descriptor, select.POLLOUT if is_output else select.POLLIN)

    def unregister(self, source: Source) -> None:
        """Remove a source. Call this before the source is closed."""
        descriptor = _descriptor_of(source)
        del self._sources[descriptor]
        if not isinstance(source, int):
            self._checks.pop(source, None)
        self._poll.unregister(descriptor)

    def recheck(self, socket: Socket, check: Callable[[Socket], bool] = has_input) -> None:
        """Check a socket before the next wait, because it may have input without a signal."""
        self._checks[socket] = check

    def pause(self, socket: Socket) -> None:
        """Ignore this socket until :meth:`resume`. Its events are kept."""
        self._paused.add(socket)
        self._poll.modify(_descriptor_of(socket), 0)

    def resume(self, socket: Socket) -> None:
        """Wait for this socket again, and check it once."""
        self._paused.discard(socket)
        self._checks.setdefault(socket, has_input)
        self._poll.modify(_descriptor_of(socket), select.POLLIN)

    def poll(self, timeout_ms: int) -> set[Source]:
        """Wait until a source may be ready, at most ``timeout_ms``; return all such sources."""
        ready: set[Source] = set()
        if self._checks:
            checks, self._checks = self._checks, {}
            for socket, check in checks.items():
                if socket in self._paused:
                    self._checks[socket] = check
                elif check(socket):
                    ready.add(socket)
        for descriptor, _ in self._poll.poll(0 if ready else timeout_ms):
            ready.add(self._sources[descriptor])
        return ready


def _descriptor_of(source: Source) -> int:
    if isinstance(source, int):
        return source
    descriptor = source.getsockopt(FD)
    assert isinstance(descriptor, int), "a socket has a descriptor"
    return descriptor


_EVENT: Final = struct.Struct("=HI")
"""The kind of an event and its value, which is usually the file descriptor of the connection."""


def read_events(monitor: Socket) -> Iterator[tuple[int, int]]:
    """Yield the events that have arrived, as kind and value, without waiting."""
    if not has_input(monitor):  # raising `Again` in every step would cost ten times as much
        return
    receive = monitor.recv
    while True:
        try:
            event = receive(NOBLOCK)
        except zmq.Again:
            return
        receive(NOBLOCK)  # the endpoint
        yield _EVENT.unpack(event)
