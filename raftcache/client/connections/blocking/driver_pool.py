"""The drivers of a blocking client: threads that call it at the same time do not wait for another.

The main thread has a driver to itself. An exception of a signal handler could strike there at any
time, and a driver that was taken from a pool would be lost.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import main_thread
from typing import Any, Final, TypeVar

from raftcache.client.connections.shared.session_manager import Cleanup, SessionManager
from raftcache.client.connections.shared.threads import get_ident, new_poll, uses_gevent
from raftcache.client.connections.shared.transport import Work, run_blocking
from raftcache.client.requests import maps
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.routing import Routing
from raftcache.client.requests.specs import RequestSpec

from .direct_calls import Driver
from .transport import Interrupted

T = TypeVar("T")

DRIVERS_MAX: Final = 64
"""How many threads can call at the same time before one waits for another. Larger: during an outage
a busy program opens more connections, each with four file descriptors."""
_CLEANUP_MS: Final = 5_000
"""The timeout of an attempt to delete keys in the background. Smaller: in a busy cluster, none is
confirmed."""
_CLEANUPS_MAX: Final = 250
"""How many cleanups are sent in one batch. Each has one or two writes, and other calls need
sequence numbers meanwhile."""
_CLEANUP_AGAIN_S: Final = 0.25


class DriverPool:
    """Runs calls, each in a driver that is idle."""

    def __init__(self, routing: Routing, sessions: SessionManager) -> None:
        self._routing = routing
        self._sessions = sessions
        self._cleanups: deque[Cleanup] = deque()
        self._callees: set[int] = set()
        """The threads that run a call at present."""
        self._main = Driver(routing, sessions, self._callees)
        """For the main thread, and for calls beyond the maximum."""
        self._cleaner = self._new_driver(self._clean_up)
        """Deletes keys in the background, so that no call waits for that."""
        self._others: list[Driver] = []
        self._idle: deque[Driver] = deque()
        self._is_closing = False

    def do(self, work: Work[T], deadline_ms: float) -> T:
        """Run a coroutine function with the transport of a driver and return its result.

        ``work`` must keep the deadline itself.

        Raises:
            Unreachable: All drivers were busy until the deadline.
            Interrupted: The client was closed.
        """
        driver, _ = self._driver()
        try:
            return driver.worker.do(partial(driver.run, work), deadline_ms)
        finally:
            if driver is not self._main:
                self._idle.append(driver)

    def send(self, spec: RequestSpec[Any], deadline_ms: float) -> maps.Result:
        """Send one call and return its successful reply. It raises the same as :meth:`do`."""
        driver, is_direct = self._driver()
        try:
            reply = driver.send(spec, deadline_ms) if is_direct else None
        finally:
            if driver is not self._main:
                self._idle.append(driver)
        return reply or self.do(
            partial(self._sessions.send, spec=spec, deadline_ms=deadline_ms), deadline_ms
        )

    def start_cleanup(self, cleanup: Cleanup) -> None:
        """Delete keys in the background, until that succeeds or their session has ended."""
        self._cleanups.append(cleanup)
        self._cleaner.worker.wake()  # the keys are deleted when the worker is idle

    def close(self) -> None:
        """End all calls, then the session, and close all connections."""
        self._stop_others()
        for driver in [*self._others, self._cleaner]:
            driver.stop()
        if self._sessions.current is not None:
            self._main.worker.wake()  # so that its thread ends the session
        self._main.worker.stop(self._close_main)

    def drop(self) -> None:
        """Close all connections without ending the session, which expires, and do not wait."""
        self._stop_others()
        self._main.stop(wait=False)

    def _stop_others(self) -> None:
        self._is_closing = True
        for driver in [*self._others, self._cleaner]:
            driver.stop(wait=False)

    def _close_main(self) -> None:
        try:
            if self._sessions.current is not None:
                with suppress(Interrupted):  # then the session expires
                    run_blocking(self._sessions.close(self._main.transport))
        finally:
            self._main.close()

    def _clean_up(self) -> float | None:
        """Delete pending keys; return the seconds until the next attempt."""
        transport = self._cleaner.transport
        cleanups = self._cleanups
        while cleanups:
            left = [cleanups.popleft() for _ in range(min(len(cleanups), _CLEANUPS_MAX))]
            deadline_ms = now_ms() + self._routing.nodes.round_trip.extend(_CLEANUP_MS)
            try:
                left = run_blocking(self._sessions.clean_up(transport, left, deadline_ms))
            except Interrupted:
                return None  # the client is being closed
            finally:
                cleanups.extend(left)
            if left:
                return _CLEANUP_AGAIN_S
        return None

    def _driver(self) -> tuple[Driver, bool]:
        """Return a driver for the calling thread, and whether it may use the connections itself."""
        ident = get_ident()
        if ident in self._callees:
            raise RuntimeError(
                "a destructor that runs in the client's own thread can't use the client"
            )
        if uses_gevent():  # a wait for a socket would block all greenlets
            return self._take(), False
        if ident == main_thread().ident:
            return self._main, new_poll is not None
        driver = self._take()
        return driver, new_poll is not None and driver is not self._main

    def _take(self) -> Driver:
        """Return an idle driver, or a new one."""
        try:
            return self._idle.pop()
        except IndexError:
            if len(self._others) >= DRIVERS_MAX:
                return self._main
        driver = self._new_driver()
        self._others.append(driver)
        if self._is_closing:  # another thread closed the client and may have missed this driver
            driver.stop()
        return driver

    def _new_driver(self, on_idle: Callable[[], float | None] = lambda: None) -> Driver:
        known = self._routing
        routing = Routing(known.endpoints, leader=known.leader, key=known.key)
        return Driver(routing, self._sessions, self._callees, on_idle)
