"""Waits for many sockets with one system call, and monitors their connections.

``zmq.Poller`` checks every socket before and after it waits, with two system calls per check. That
is more work than the step of the event loop that then reads one message. This poller waits for the
sockets' file descriptors and checks no socket.

But libzmq signals a descriptor only once, and only for events after the socket was last found
empty. Therefore:

- After a signal, the caller reads until the socket is empty, or polls it again itself.
- A newly registered socket is checked once.
- Sending may consume the signal, so the caller checks a socket that it has sent on before it waits
  again.
"""

import select
import struct
from collections.abc import Iterator
from typing import Final, TypeAlias

import zmq

from .socket_options import EVENTS, FD, NOBLOCK, POLLIN, Socket, receiver_of

Source: TypeAlias = Socket | int
"""A ZeroMQ socket or a file descriptor."""


class Poller:
    """Waits until a source may be ready."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._sources: dict[int, Source] = {}
        self._added: set[Socket] = set()

    def register(self, source: Source, flags: int = zmq.POLLIN) -> None:
        """Add a source. ``flags`` apply to file descriptors; sockets signal all events."""
        descriptor = _descriptor_of(source)
        self._sources[descriptor] = source
        if not isinstance(source, int):
            self._added.add(source)
        is_output = isinstance(source, int) and flags & zmq.POLLOUT
        self._poll.register(descriptor, select.POLLOUT if is_output else select.POLLIN)

    def unregister(self, source: Source) -> None:
        """Remove a source. Call this before the source is closed."""
        descriptor = _descriptor_of(source)
        del self._sources[descriptor]
        if not isinstance(source, int):
            self._added.discard(source)
        self._poll.unregister(descriptor)

    def pause(self, socket: Socket) -> None:
        """Ignore this socket until :meth:`resume`. Its events are kept."""
        self._added.discard(socket)
        self._poll.modify(_descriptor_of(socket), 0)

    def resume(self, socket: Socket) -> None:
        """Wait for this socket again, and check it once."""
        self._added.add(socket)
        self._poll.modify(_descriptor_of(socket), select.POLLIN)

    @property
    def sources(self) -> list[Source]:
        """All registered sources."""
        return [*self._sources.values()]

    def poll(self, timeout_ms: int) -> set[Source]:
        """Wait until a source may be ready, at most ``timeout_ms``; return all such sources."""
        ready = self._check_added() if self._added else set()
        for descriptor, _ in self._poll.poll(0 if ready else timeout_ms):
            ready.add(self._sources[descriptor])
        return ready

    def _check_added(self) -> set[Source]:
        """Return the newly added sockets that have input already."""
        added, self._added = self._added, set()
        return {socket for socket in added if has_input(socket)}


def has_input(socket: Socket) -> bool:
    """Return whether a socket has a message to receive."""
    return bool(int(socket.getsockopt(EVENTS)) & POLLIN)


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
    receive = receiver_of(monitor)
    while True:
        try:
            event = receive(NOBLOCK)
        except zmq.Again:
            return
        receive(NOBLOCK)  # the endpoint
        yield _EVENT.unpack(event)
