"""Locks, semaphores and leader elections for the asyncio client."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from types import TracebackType
from typing import Any, TypeVar

from ..block_end import after_aexit, entered, noticed_end
from ..client_base import AsyncClientBase
from ..requests.steps import Steps
from ..requests.values import Seconds
from .lease_holder import ElectionBase, LeaseHolderBase, LockBase, SemaphoreBase
from .lease_queue import Contenders, Held

T = TypeVar("T")


class _LeaseHolder(LeaseHolderBase[AsyncClientBase[Any]]):
    """Holds places of a queue, in an ``async with`` block or by ``acquire`` and ``release``."""

    async def acquire(self, timeout: Seconds | None = None) -> Held | None:
        """Wait for a place and return it, or None after ``timeout`` seconds.

        The default is the timeout of this object, and without one it waits forever.

        Raises:
            Unsupported: The client has no session.
            RequestError: The cluster did not answer. Nothing is held.
            RuntimeError: The calling task already holds the only place in an ``async with`` block,
                so it would wait forever.
        """
        begun: list[Held] = []
        try:
            return await self._run(self._acquire(begun, timeout, asyncio.current_task()))
        except BaseException:
            self._abandon(begun)
            raise

    async def release(self, held: Held | None = None) -> None:
        """Release a place, by default the last one that the calling task has acquired.

        Releasing a place that was lost has no effect.

        Raises:
            RuntimeError: The calling task has acquired none with this object.
            RequestError: The cluster did not answer. The client keeps trying in the background
                until the place is released or the session has ended.
        """
        if held is None:
            held = self._last_acquired(asyncio.current_task())
        try:
            await self._run(self._release(held))
        except BaseException:
            self._release_later(held)
            raise

    async def locked(self) -> bool:
        """Return whether it is held by any client. For a semaphore: whether all places are."""
        return await self._run(self._queue.is_full())

    async def contenders(self) -> Contenders:
        """Return who holds a place, and who waits for one."""
        return await self._run(self._queue.contenders())

    async def __aenter__(self) -> Held:
        """Wait for a place.

        Raises:
            Timeout: Others held it for the timeout of this object. Nothing is held.
        """
        block = entered()
        begun: list[Held] = []
        try:
            clear = partial(after_aexit, asyncio.get_running_loop(), self._abandon_block)
            return await self._run(self._enter(begun, asyncio.current_task(), block, clear))
        except BaseException:
            self._abandon(begun)
            raise

    @noticed_end
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Release the place, if necessary in the background.

        Raises:
            LeaseLost: The place was lost during the block, and the block did not notice.
            RequestError: The place could not be released now, and the block neither noticed a risk
                nor raised an exception.
        """
        with self._leave_block(asyncio.current_task(), kind) as held:
            await self.release(held)

    def _has_ended(self, owner: object) -> bool:
        return isinstance(owner, asyncio.Task) and owner.done()  # as that of `asyncio.wait_for`

    async def _run(self, steps: Steps[T]) -> T:
        return await self._client._run(steps)  # noqa: SLF001 - for recipes


class AsyncLock(LockBase[AsyncClientBase[Any]], _LeaseHolder):
    """A distributed lock with a name.

        async with AsyncLock(cache, "nightly") as held:
            await cache.set("report", build(), fence=held.fence)

    The lock belongs to the client's session. If the holder fails, the lock is released after
    ``session_ttl`` seconds. Clients get the lock in the order in which they asked for it.

    A process that was paused for longer than that may still believe that it holds the lock. Pass
    ``held.fence`` to writes: the cluster then rejects them once the lock is lost. For other side
    effects, check ``held.check()``, ``held.at_risk`` or ``held.remaining`` first, or pass
    ``on_risk``. The client calls ``on_risk(held)`` when only a third of the lease is left, and
    again when the lock is lost.

    If a holder did not release the lock, the next one waits ``delay`` more seconds before it
    starts.

    With a ``timeout``, a block whose lock is not free within so many seconds raises ``Timeout``,
    and :meth:`acquire` returns None. :meth:`contenders` shows the ``identifier`` of the holder and
    of those who wait: by default their host and process.
    """


class AsyncSemaphore(SemaphoreBase[AsyncClientBase[Any]], _LeaseHolder):
    """A distributed semaphore: at most ``places`` clients hold it at a time.

    It has the same guarantees as :class:`AsyncLock`, including the fence. All clients must use the
    same ``places`` for a name.
    """


class AsyncElection(ElectionBase[AsyncClientBase[Any]], _LeaseHolder):
    """A leader election among the clients that use the same name.

        async with AsyncElection(cache, "cron", candidate=hostname) as leadership:
            while not leadership.at_risk:
                ...

    :meth:`leader` returns the ``candidate`` of the current leader. The guarantees are those of
    :class:`AsyncLock`.
    """

    async def leader(self) -> bytes | None:
        """Return the ``candidate`` of the current leader, or None if there is no leader."""
        return await self._run(self._queue.first())

    async def run(self, function: Callable[[Held], Awaitable[T]]) -> T:
        """Wait for leadership, call ``function``, then step down. Return the function's result."""
        async with self as leadership:
            return await function(leadership)
