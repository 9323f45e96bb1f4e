"""A ZeroMQ context for clients that may be dropped without being closed.

A normal context has only weak references to its sockets. When a client is garbage-collected as a
whole, these references are cleared first, and the context then waits forever for its open sockets.
"""

import warnings
from typing import Any

import zmq

from ..forks import generation


class ZmqContext(zmq.Context["zmq.Socket[bytes]"]):
    """A context that keeps references to its sockets, and closes those that are still open."""

    _open: "tuple[zmq.Socket[bytes], ...]" = ()
    _generation = 0

    def __init__(self) -> None:
        super().__init__()
        self._generation = generation()

    @property
    def is_inherited(self) -> bool:
        """Whether it was created before a fork: its threads and sockets are the parent's."""
        return self._generation != generation()

    def socket(self, *args: Any, **kwargs: Any) -> "zmq.Socket[bytes]":
        """Create a socket."""
        made: zmq.Socket[bytes] = super().socket(*args, **kwargs)
        self._open = (*(one for one in self._open if not one.closed), made)
        return made

    def end(self) -> None:
        """Close all sockets and drop unsent data; calling this again has no effect."""
        if self.is_inherited:
            return
        for one in self._open:
            one.close(0)
        self._open = ()
        self.term()

    def __del__(self) -> None:
        """Close the sockets of a client that was dropped."""
        if not self.closed and not self.is_inherited:
            warn_of_dropped(self)
            self.end()


def warn_of_dropped(source: object) -> None:
    """Warn that a client was garbage-collected without being closed."""
    warnings.warn(
        "a Raft Cache client was dropped without close(): its session and its locks stay until"
        " the session expires",
        ResourceWarning,
        stacklevel=3,
        source=source,
    )
