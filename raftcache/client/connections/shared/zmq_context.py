"""The ZeroMQ context of the process, which all clients share.

A context has two threads, and libzmq aborts the process if it finds no file descriptors for them.
So there is one, from the first socket until the last user has ended. Python's reference count
decides when that is, because destructors and signal handlers can't wait for a lock.
"""

import sys
import warnings
from contextlib import suppress
from typing import Any, Final

import zmq

from raftcache.client.forks import generation, process_lock

from . import descriptors


class _Shared(zmq.Context["zmq.Socket[bytes]"]):
    """The context itself. No socket refers to it, so that closed sockets do not keep it alive."""

    started_in: int | None = None
    """The generation of the process in which its threads run."""

    def __del__(self) -> None:
        if not self.closed and not sys.is_finalizing() and self.started_in in (None, generation()):
            self.term()


class _Sockets(zmq.Context["zmq.Socket[bytes]"]):
    """A view of the shared context that knows the sockets that were created through it."""

    opened: "tuple[zmq.Socket[bytes], ...]" = ()

    def socket(self, *args: Any, **kwargs: Any) -> "zmq.Socket[bytes]":
        still_open = [socket for socket in self.opened if not socket.closed]
        # One statement: if a signal handler interrupted it, no traceback would keep an unlisted
        # socket open. The end of the context would wait for that socket forever.
        self.opened = (*still_open, made := super().socket(*args, **kwargs))
        return made


_in_use: Final[dict[_Sockets, _Shared]] = {}
"""Keeps sockets from the garbage collector, which would close them in any order."""


def _running() -> _Shared | None:
    in_use = _in_use.copy().values()
    return next((shared for shared in in_use if shared.started_in == generation()), None)


def _start() -> _Shared:
    descriptors.require(descriptors.FOR_CONTEXT)
    shared = _Shared()
    shared.set(zmq.MAX_SOCKETS, int(shared.get(zmq.SOCKET_LIMIT)))
    shared.socket(zmq.PAIR).close()  # starts the threads
    shared.started_in = generation()
    return shared


def _use(shared: _Shared) -> _Sockets:
    sockets = _Sockets(shadow=shared.underlying)
    _in_use[sockets] = shared
    return sockets


class ZmqContext:
    """The sockets of one transport. They are closed with it, also if it is dropped."""

    _sockets: _Sockets | None = None

    def __init__(self) -> None:
        self._generation = generation()

    @property
    def is_inherited(self) -> bool:
        """Whether the context's threads and sockets belong to a parent process."""
        return self._generation != generation()

    def started(self) -> "zmq.Context[zmq.Socket[bytes]]":
        """Return the context for new sockets.

        Raises:
            ZMQError: The process has too few file descriptors left to start the context.
        """
        if self._sockets is None and (shared := _running()) is not None:
            self._sockets = _use(shared)
        if self._sockets is None:
            with process_lock():
                self._sockets = _use(_running() or _start())
        return self._sockets

    def end(self) -> None:
        """Close all sockets and drop unsent data; calling this again has no effect."""
        sockets = self._sockets
        if sockets is None or self.is_inherited:
            return
        sockets.closed = True
        for socket in sockets.opened:
            if socket.closed:  # At the end of the interpreter, pyzmq fails to create a ZMQError.
                continue
            with suppress(zmq.ZMQError):  # another thread has just closed it
                socket.disable_monitor()  # or libzmq could wait forever to report to it
            socket.close(0)
        _in_use.pop(sockets, None)

    def __del__(self) -> None:
        """Close the sockets of a client that was dropped."""
        if self._sockets in _in_use and not self.is_inherited:
            self.end()
            warn_of_dropped(self)


def warn_of_dropped(source: object) -> None:
    """Warn that a client was garbage-collected without being closed."""
    warnings.warn(
        "a Raft Cache client was dropped without close(): its session and its locks stay until"
        " the session expires",
        ResourceWarning,
        stacklevel=3,
        source=source,
    )
