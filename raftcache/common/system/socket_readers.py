"""Calls functions in an event loop while sockets are readable, on any kind of loop.

The default loop of Windows has no ``add_reader``. There, a thread waits for the sockets. It never
reads from them, so they are still used by the loop's thread alone.
"""

import asyncio
import select
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, TypeAlias

Callbacks: TypeAlias = Mapping[int, Callable[[], None]]
"""The function for each socket, by its descriptor."""

CHECK_SECONDS: Final = 1.0
"""How often a thread checks whether its loop was closed, which nothing reports."""


class SocketReaders:
    """Calls the function of each readable socket, from :meth:`start` until :meth:`stop`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, callbacks: Callbacks) -> None:
        self._loop = loop
        self._callbacks = callbacks
        self._thread: _SelectThread | None = None

    def start(self) -> None:
        """Begin to wait.

        Raises:
            OSError: The system has no resources left for it.
        """
        try:
            for descriptor, callback in self._callbacks.items():
                self._loop.add_reader(descriptor, callback)
        except NotImplementedError:
            self._thread = _SelectThread(self._loop, self._callbacks)
            self._thread.start()

    def stop(self) -> None:
        """Call no more functions, so that the sockets can be closed. This may be repeated."""
        if self._thread is not None:
            self._thread.stop()
        with suppress(NotImplementedError):
            for descriptor in self._callbacks:
                self._loop.remove_reader(descriptor)
        # The functions usually refer to the owner of this object, which would be a cycle.
        self._callbacks = {}
        self._thread = None


class _SelectThread(threading.Thread):
    """Waits in turn for a readable socket, and for the loop to call its function."""

    def __init__(self, loop: asyncio.AbstractEventLoop, callbacks: Callbacks) -> None:
        super().__init__(name="raftcache-select", daemon=True)
        self._loop = loop
        self._callbacks = callbacks
        self._is_wanted = True
        self._dispatched = threading.Event()
        self._stop_receiver, self._stop_sender = socket.socketpair()

    def stop(self) -> None:
        self._is_wanted = False
        self._dispatched.set()
        with suppress(OSError):  # The thread has ended already.
            self._stop_sender.send(b"!")

    def run(self) -> None:
        with self._stop_receiver, self._stop_sender:
            try:
                while self._is_active():
                    self._select_once()
            except (OSError, RuntimeError):
                if self._is_active():  # Otherwise the sockets or the loop were just closed.
                    raise

    def _is_active(self) -> bool:
        return self._is_wanted and not self._loop.is_closed()

    def _select_once(self) -> None:
        descriptors = [*self._callbacks, self._stop_receiver.fileno()]
        readable, _, _ = select.select(descriptors, [], [], CHECK_SECONDS)
        if not readable:
            return
        self._dispatched.clear()
        self._loop.call_soon_threadsafe(self._dispatch, readable)
        while self._is_active() and not self._dispatched.wait(CHECK_SECONDS):
            if self._loop.is_running():  # Ctrl-C may have aborted the call before its first line.
                return

    def _dispatch(self, readable: list[int]) -> None:
        try:
            for descriptor, callback in self._callbacks.items():
                if self._is_wanted and descriptor in readable:
                    callback()
        finally:
            self._dispatched.set()
