"""Lets several threads call a blocking client at the same time, each through its own driver.

A driver is a worker thread with its connections. The limit of open files determines how many
drivers a process has, and the pools of all its clients share that number. A thread waits only for
the drivers of its own client, because another client's cluster may be down.

The main thread has a dedicated driver. A signal handler can raise an exception in that thread at
any time, so a borrowed driver might never be returned to the pool.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import main_thread
from typing import Any, Final, TypeVar

from raftcache.client.connections.shared import descriptors
from raftcache.client.connections.shared.session_manager import Cleanup, SessionManager
from raftcache.client.connections.shared.threads import get_ident, new_poll, uses_gevent
from raftcache.client.connections.shared.transport import Work, run_blocking
from raftcache.client.forks import generation
from raftcache.client.requests import maps
from raftcache.client.requests.clock import now_ms, now_s
from raftcache.client.requests.routing import Routing
from raftcache.client.requests.specs import RequestSpec

from .direct_calls import Driver
from .idle_drivers import IdleDrivers
from .transport import Interrupted

T = TypeVar("T")

DRIVERS_MAX: Final = 64
"""The size of a pool if the process has enough file descriptors."""
_SHRINK_S: Final = 2.5
"""How often a pool looks for unused connections."""
_CLEANUP_MS: Final = 5_000
"""The timeout of an attempt to delete keys in the background. Smaller: in a busy cluster, none is
confirmed."""
_CLEANUPS_MAX: Final = 250
"""How many cleanups are sent in one batch. Each has one or two writes, and other calls need
sequence numbers meanwhile."""
_CLEANUP_AGAIN_S: Final = 0.25

_pools: Final[dict[int, set["DriverPool"]]] = {}
"""The open pools that other threads than the main thread have used. Keyed by fork generation."""


class DriverPool:
    """Runs calls, each in a driver that is idle."""

    def __init__(self, routing: Routing, sessions: SessionManager) -> None:
        self._routing = routing
        self._sessions = sessions
        self._cleanups: deque[Cleanup] = deque()
        self._callees: set[int] = set()
        """The threads that run a call at present."""
        self._main = Driver(routing, sessions, self._callees, self._close_unused)
        """For the main thread. Its worker closes the unused connections of all drivers."""
        self._cleaner = self._new_driver(self._clean_up)
        """Deletes keys in the background, so that no call waits for that."""
        self._others: list[Driver] = []
        self._idle = IdleDrivers()
        self._pools = _pools.setdefault(generation(), set())
        self._shrink_at_s = 0.0
        self._is_closing = False

    def do(self, work: Work[T], deadline_ms: float) -> T:
        """Run a coroutine function with the transport of a driver and return its result.

        ``work`` must keep the deadline itself.

        Raises:
            Unreachable: All drivers were busy until the deadline.
            Interrupted: The client was closed.
        """
        driver, deadline_ms = self._driver(deadline_ms)
        try:
            return driver.worker.do(partial(driver.run, work), deadline_ms)
        finally:
            if driver is not self._main:
                self._idle.put(driver)

    def send(self, spec: RequestSpec[Any], deadline_ms: float) -> maps.Result:
        """Send one call and return its successful reply. It raises the same as :meth:`do`."""
        # Under gevent, a wait for a socket would block all greenlets.
        is_direct = new_poll is not None and not uses_gevent()
        driver, deadline_ms = self._driver(deadline_ms)
        try:
            if is_direct and (reply := driver.send(spec, deadline_ms)):
                return reply
            work = partial(self._sessions.send, spec=spec, deadline_ms=deadline_ms)
            return driver.worker.do(partial(driver.run, work), deadline_ms)
        finally:
            if driver is not self._main:
                self._idle.put(driver)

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

    def shrink(self, is_needless: Callable[[Driver], bool] = lambda _driver: False) -> None:
        """Stop the idle drivers that are needless, or beyond the share of this pool.

        The first driver stays, so that a waiting thread always gets its turn.
        """
        size_max = self._size_max() if self.size > 1 else 1
        for driver in self._others[1:]:
            if is_needless(driver) or self.size > size_max:
                with suppress(ValueError):  # it is busy
                    self._idle.drivers.remove(driver)
                    driver.stop(wait=False)
                    self._others.remove(driver)

    @property
    def size(self) -> int:
        """The number of drivers for other threads than the main thread."""
        return len(self._others)

    def _size_max(self) -> int:
        """Return how many drivers this pool may have.

        Each pool gets an equal share of the process's limit, or more while other pools use less.
        """
        total = descriptors.drivers_max()
        sizes = [pool.size for pool in self._pools.copy() if pool is not self]
        return min(DRIVERS_MAX, max(1, total // (len(sizes) + 1), total - sum(sizes)))

    def _close_unused(self) -> float:
        if now_s() >= self._shrink_at_s:
            self._shrink_at_s = now_s() + _SHRINK_S
            for driver in [self._main, self._cleaner, *self._others[:1]]:
                driver.close_unused()
            self.shrink(Driver.close_unused)
        return _SHRINK_S

    def _stop_others(self) -> None:
        """Stop the drivers. Each waiting thread then gets a driver that refuses its call."""
        self._is_closing = True
        self._pools.discard(self)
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

    def _driver(self, deadline_ms: float) -> tuple[Driver, float]:
        """Return an idle or a new driver, or wait for a busy driver. Also return the deadline."""
        ident = get_ident()
        if ident in self._callees:
            raise RuntimeError(
                "a destructor that runs in the client's own thread can't use the client"
            )
        if ident == main_thread().ident and not uses_gevent():
            return self._main, deadline_ms
        try:
            return self._idle.drivers.pop(), deadline_ms
        except IndexError:
            pass
        driver = self._grow()
        return self._idle.wait(deadline_ms) if driver is None else (driver, deadline_ms)

    def _grow(self) -> Driver | None:
        """Add a driver and return it, unless the pool is full."""
        size_max = self._size_max()
        if self.size >= size_max or (self._others and not descriptors.have_room()):
            return None
        driver = self._new_driver()
        if self.size >= size_max:  # other threads were faster
            return None
        self._others.append(driver)
        self._pools.add(self)
        if self._is_closing:  # another thread closed the client and may have missed this driver
            self._stop_others()
        with suppress(RuntimeError):  # no thread can start now, but the call needs none
            if driver is self._others[0]:
                self._main.worker.wake()
            for pool in self._pools - {self}:
                pool.shrink()
        return driver

    def _new_driver(self, on_idle: Callable[[], float | None] = lambda: None) -> Driver:
        known = self._routing
        routing = Routing(known.endpoints, leader=known.leader, key=known.key)
        return Driver(routing, self._sessions, self._callees, on_idle)
