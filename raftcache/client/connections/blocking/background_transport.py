"""Connections that are used in the background, apart from the calls of their client."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.shared.connection import Connection
from raftcache.client.requests.interruptions import suppress_unless_interrupted
from raftcache.client.requests.routing import Routing
from raftcache.common.system.client_sockets import socketpair

from .transport import BlockingTransport
from .worker import Worker

_WAKEUPS_MAX: Final = 4_096


class BackgroundTransport(BlockingTransport):
    """A transport with a worker thread of its own. Any thread can close it at once.

    A socket pair ends a wait for a reply, and not a lock, because an interrupted thread could leave
    a lock locked. Writing to a closed socket object fails safely, while a closed file descriptor
    could be reused by another file.
    """

    def __init__(
        self,
        name: str,
        endpoints: Sequence[str],
        key: ClientKey | None = None,
        on_idle: Callable[[], float | None] | None = None,
    ) -> None:
        # The bound method keeps the connections alive until the thread has ended.
        self.worker = Worker(name, on_idle or self._on_idle)
        self.is_closed = False
        self._pair: tuple[Any, ...] = ()
        """The reading and the writing socket, from the first connection on."""
        super().__init__(Routing(endpoints, key=key), self._is_active)

    @property
    def is_inherited(self) -> bool:
        """Whether the transport's thread and connections belong to a parent process."""
        return self._context.is_inherited

    def put_back(self, connection: Connection, *, was_used: bool = True) -> None:
        """Keep an idle connection, and close the connections that are left from a failover."""
        super().put_back(connection, was_used=was_used)
        self.close_unused()

    def close(self, *, wait: bool = True) -> None:
        """End the current call, the thread and the connections; again this has no effect."""
        if self.is_inherited:
            return
        self.is_closed = True
        self._end_wait()
        self.worker.stop(self._close, wait=wait)

    def check_cancelled(self) -> None:
        """Let the next wait block again, unless the call was cancelled."""
        if self._pair:
            with suppress(BlockingIOError):
                self._pair[0].recv(_WAKEUPS_MAX)
        super().check_cancelled()

    def _end_wait(self) -> None:
        """End the current or the next wait for a reply. Any thread can call this."""
        if self._pair:
            with suppress_unless_interrupted(OSError):  # it is full or closed
                self._pair[1].send(b"!")

    def _close(self) -> None:
        super().close()
        for end in self._pair:
            end.close()

    def _cancel_fd(self) -> int:
        if not self._pair:
            pair = socketpair()
            for end in pair:
                end.setblocking(False)
            self._pair = pair
        return int(self._pair[0].fileno())

    def _on_idle(self) -> float | None:
        """Do background work, as described in :class:`Worker`."""
        return None

    def _is_active(self) -> bool:
        return not self.is_closed and self.worker.is_wanted
