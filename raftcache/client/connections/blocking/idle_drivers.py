"""The idle drivers of a pool, and the threads that wait for a driver.

There is no lock, because greenlets and destructors could not wait for it.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from typing import Final

from raftcache.client.connections.shared.threads import signal
from raftcache.client.requests.clock import left_s, now_ms
from raftcache.errors import Unreachable

from .direct_calls import Driver

cluster_answers: Final[ContextVar[Callable[[], bool] | None]] = ContextVar(
    "cluster_answers", default=None
)
"""Set by a caller whose timeout is only for outages. While the function returns true, the wait for
a driver does not count towards the timeout."""


class _Waiter:
    def __init__(self) -> None:
        self.done = signal()
        self._result: dict[None, Driver | None] = {}

    def settle(self, driver: Driver | None) -> Driver | None:
        """End the wait with or without a driver. Return the driver of the first such call."""
        return self._result.setdefault(None, driver)


class IdleDrivers:
    """Gives each driver that becomes idle to the thread that has waited longest."""

    def __init__(self) -> None:
        self.drivers: deque[Driver] = deque()
        """The most recently used driver is last. A driver belongs to whoever removes it."""
        self._waiters: deque[_Waiter] = deque()
        self._turns = 0
        """How often a driver became idle while threads waited."""

    def put(self, driver: Driver) -> None:
        """Add a driver whose call has ended."""
        self.drivers.append(driver)
        if self._waiters:
            self._turns += 1
            self._serve_waiters()

    def wait(self, deadline_ms: float) -> tuple[Driver, float]:
        """Return a driver and the deadline of its call, or raise Unreachable at the deadline."""
        waiter = _Waiter()
        try:
            self._waiters.append(waiter)
            self._serve_waiters()
            deadline_ms = self._await_turn(waiter, deadline_ms)
        except BaseException:  # such as a timeout of gevent
            if (driver := waiter.settle(None)) is not None:
                self.put(driver)
            raise
        if (driver := waiter.settle(None)) is None:
            raise Unreachable(
                "the call was not sent: until the deadline, all connections of this Client waited"
                " for replies to other threads. If the cluster is healthy, use fewer threads, or"
                " raise the timeout or `ulimit -n`"
            )
        return driver, deadline_ms

    def _await_turn(self, waiter: _Waiter, deadline_ms: float) -> float:
        """Wait for a driver or the deadline; return the deadline, which may have been extended."""
        answers = cluster_answers.get()
        timeout_ms = deadline_ms - now_ms()
        while True:
            turns = self._turns
            is_served = waiter.done.wait(left_s(deadline_ms))
            is_moving = is_served or self._turns != turns
            if not (is_moving and answers is not None and answers()):
                return deadline_ms
            deadline_ms = now_ms() + timeout_ms
            if is_served:
                return deadline_ms

    def _serve_waiters(self) -> None:
        while self._waiters:
            try:
                driver = self.drivers.pop()
            except IndexError:
                return
            if not self._offer(driver):
                self.drivers.append(driver)

    def _offer(self, driver: Driver) -> bool:
        with suppress(IndexError):  # another thread has served the last waiter
            waiter = self._waiters.popleft()
            is_accepted = waiter.settle(driver) is driver
            waiter.done.give()
            return is_accepted
        return False
