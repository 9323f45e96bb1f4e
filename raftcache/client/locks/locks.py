"""The locks, semaphores and leader elections of both clients.

Threads or tasks can share one lock object. Each of them releases the lease that it acquired itself.
"""

# ruff: noqa: ASYNC109 - the nodes get the timeout, too
# ruff: noqa: SLF001 - recipes are a part of the client

import math
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import TracebackType
from typing import Any, Generic, TypeAlias, TypeVar

from raftcache.client.block_end import Block, after_aexit, at_end, entered, noticed_end
from raftcache.client.client_base import ClientBase, check_client
from raftcache.client.commands import AsyncCommands, Commands
from raftcache.client.requests.durations import parse_acquire_timeout, parse_lock_timeout
from raftcache.client.requests.sessions import SessionListener, State
from raftcache.client.requests.steps import Steps
from raftcache.client.requests.value_codecs import Seconds, Text
from raftcache.client.resources import NotCopyable
from raftcache.errors import RequestError, Timeout

from .lease_queue import LAST_REPLY_S, Contenders, Held, Limits, Queue

C = TypeVar("C", bound=Commands[Any] | AsyncCommands[Any])
T = TypeVar("T")
OnRisk: TypeAlias = Callable[[Held], None] | None


class LeaseHolderBase(NotCopyable, Generic[C]):
    """The base class of locks, semaphores and elections.

    Contenders wait in a :class:`Queue` in the cluster, and the first contenders hold a lease.
    """

    def __init__(
        self, client: C, queue_in: Callable[..., Queue], timeout: Seconds | None, on_risk: OnRisk
    ) -> None:
        name = type(self).__name__
        is_async = hasattr(self, "__aenter__")
        other = name.removeprefix("Async") if is_async else f"Async{name}"
        check_client(client, name, other, is_async=is_async)
        self._client: C = client._root  # the queue has whole keys
        self._state: ClientBase[Any] = client._root
        """The same client, with the type that declares its session and settings."""
        self._queue = queue = queue_in(namespace=client._prefix)
        self._timeout = parse_lock_timeout(timeout)
        self._on_risk = on_risk
        self._entered: list[Held] = self._state._entered.setdefault(queue.prefix, [])
        """The leases of open ``with`` blocks, in order, for this client and name."""
        self._acquired: list[Held] = []
        """The leases that this object has acquired and not released, in order."""

    def __repr__(self) -> str:
        """Return the name of the lock, semaphore or election."""
        return f"<{type(self).__name__} {self._queue.name!r}>"

    def _advice(self) -> str:
        name = type(self).__name__
        return f"create a client there, and with it a {name} of the same name, {self._queue.name!r}"

    def _acquire(
        self, begun: list[Held], timeout: Seconds | None, owner: object
    ) -> Steps[Held | None]:
        """Wait for a lease and return it. After the timeout, leave the queue and return None.

        Each lease whose key may exist is appended to ``begun``, so that the caller can clean up
        after an exception.
        """
        seconds = self._timeout if timeout is None else parse_acquire_timeout(timeout)
        if seconds == math.inf:
            self._check_not_held(owner)
        limits = Limits(seconds, self._state._timeout, self._state._round_trip)
        enter = self._queue.enter if seconds else self._queue.try_once
        held = yield from enter(begun, limits)
        if held is not None:
            held.owner = owner
            self._acquired.append(held)
            self._listen(held)
            return held
        try:
            yield from self._queue.leave(begun[-1], seconds=limits.short(LAST_REPLY_S))
        except RequestError:
            self._abandon(begun)
        return None

    def _enter(
        self, begun: list[Held], owner: object, block: Block, clear: Callable[[Held], None]
    ) -> Steps[Held]:
        """Acquire the lease for a ``with`` block, or raise ``Timeout``.

        ``clear`` is called when the block has ended, to release the lease if ``__exit__`` has not.
        """
        self._check_not_held(owner)
        held = yield from self._acquire(begun, None, owner)
        if held is None:
            raise Timeout(
                f"{self._queue.name!r} was not acquired within {self._timeout:g} s, because other"
                " clients hold it. This client holds nothing and no longer waits: try again"
                " later, or with a longer timeout",
                applied="no",
            )
        held.recipe = self
        self._entered.append(held)
        at_end(block, partial(clear, held))
        return held

    def _check_not_held(self, owner: object) -> None:
        """Raise an error if ``owner`` would wait for itself."""
        if self._queue.places == 1 and any(
            held.owner == owner and held.state() is not State.LOST for held in list(self._entered)
        ):
            raise RuntimeError(
                f"{self._queue.name!r} is already held by this thread or task, in an enclosing"
                " `with` block. It would wait for itself forever, because locks are not reentrant"
            )

    def _last_acquired(self, owner: object) -> Held:
        """Return the lease that ``release`` without an argument releases.

        Raises:
            RuntimeError: ``owner`` has no lease, and must not release another owner's lease.
        """
        acquired = self._acquired[::-1]
        for held in acquired:
            if held.owner == owner:
                return held
        # A task may have ended, as that of `asyncio.wait_for`. A thread's number is used again.
        for held in acquired:
            if hasattr(held.owner, "done") and held.owner.done():
                return held
        raise RuntimeError(
            f"this thread or task holds no lease on {self._queue.name!r} that it acquired with"
            f" this {type(self).__name__} object. To release the lease of another thread or task,"
            " pass what `acquire` returned"
        )

    def _release(self, held: Held) -> Steps[None]:
        self._forget(held)
        self._stop_listening(held)
        if not held.is_over:
            yield from self._queue.leave(held)

    @contextmanager
    def _leave_block(self, owner: object, kind: type[BaseException] | None) -> Iterator[Held]:
        """End a ``with`` block: yield its lease, which the caller then releases.

        Neither of the errors below is raised if the block has raised an exception, or if its last
        check of the lease has already shown that the lease is at risk or lost.

        Raises:
            LeaseLost: The lease was lost during the block.
            RequestError: The lease could not be released now.
        """
        # Another task may leave the block than entered it, as in test fixtures.
        mine = [held for held in self._entered.copy() if held.recipe is self]
        held = next((place for place in reversed(mine) if place.owner == owner), mine[-1])
        self._entered.remove(held)
        is_noticed = kind is not None or held.is_noticed
        loss = held.loss() if held.state() is State.LOST and not held.given_back else None
        try:
            yield held
        except RequestError:
            if not is_noticed:
                raise
        if loss is not None and not is_noticed:
            raise loss

    def _abandon(self, begun: list[Held]) -> None:
        """Release leases in the background, until that succeeds or their session has ended."""
        for held in begun:
            with suppress(ValueError):  # it has no `with` block
                self._entered.remove(held)
            self._release_later(held)

    def _release_later(self, held: Held) -> None:
        """Release a lease in the background.

        If a ``with`` block is still open for this lease, the block can exit normally.
        """
        held.given_back = True
        self._forget(held)
        if not held.is_over:
            spec = self._queue.leaving(held)
            self._state._delete_later(held.session, spec)

    def _forget(self, held: Held) -> None:
        with suppress(ValueError):  # it was released before, or through another object
            self._acquired.remove(held)

    def _abandon_block(self, held: Held) -> None:
        """Release the lease of a block that has ended, if ``__exit__`` did not."""
        if not held.given_back:
            self._abandon([held])  # has no effect if the place was lost
            self._stop_listening(held)

    def _listen(self, held: Held) -> None:
        on_risk = self._on_risk
        if on_risk is None:
            return

        def listener(state: State) -> None:
            if state is not State.CONNECTED and not (held.given_back or held.session.is_inherited):
                held.is_noticed = True
                on_risk(held)

        held.listener = SessionListener(listener, held.bound)
        self._state.add_listener(held.listener)

    def _stop_listening(self, held: Held) -> None:
        listener, held.listener = held.listener, None
        if listener is not None:
            self._state.remove_listener(listener)


class LockBase(LeaseHolderBase[C]):
    """The base class of both locks: one contender at a time holds the lease."""

    def __init__(
        self,
        client: C,
        name: str,
        *,
        timeout: Seconds | None = None,
        delay: Seconds = 0.0,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> None:
        queue = partial(Queue, "lock", name, label=identifier, delay=delay)
        super().__init__(client, queue, timeout, on_risk)


class SemaphoreBase(LeaseHolderBase[C]):
    """The base class of both semaphores: up to ``places`` contenders hold a lease at a time."""

    def __init__(
        self,
        client: C,
        name: str,
        places: int,
        *,
        timeout: Seconds | None = None,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> None:
        queue = partial(Queue, "semaphore", name, places=places, label=identifier)
        super().__init__(client, queue, timeout, on_risk)


class ElectionBase(LeaseHolderBase[C]):
    """The base class of both elections: a lock whose holder publishes its ``candidate``."""

    def __init__(
        self,
        client: C,
        name: str,
        candidate: Text = b"",
        *,
        timeout: Seconds | None = None,
        on_risk: OnRisk = None,
    ) -> None:
        queue = partial(Queue, "election", name, label=candidate)
        super().__init__(client, queue, timeout, on_risk)


class _LeaseHolder(LeaseHolderBase[Commands[Any]]):
    """The methods that the blocking lock, semaphore and election have in common."""

    def acquire(self, timeout: Seconds | None = None) -> Held | None:
        """Acquire the lock, permit or leadership; return its lease, or None after ``timeout``.

        ``timeout`` is in seconds, and defaults to the timeout of this object. If neither is set,
        the call waits forever. Some values have a special meaning:

        - True or -1: wait forever, like ``threading.Lock``.
        - False, 0 or any other negative number: try once.

        Raises:
            Unsupported: The client has no session.
            RequestError: The cluster did not answer. Nothing is held.
            RuntimeError: The calling thread already holds the only lease of this name in a ``with``
                block, so it would wait forever.
        """
        begun: list[Held] = []
        try:
            return self._client._run(self._acquire(begun, timeout, threading.get_ident()))
        except BaseException:
            self._abandon(begun)
            raise

    def release(self, held: Held | None = None) -> None:
        """Release ``held``, by default the lease that the calling thread acquired last.

        Releasing a lease that was lost has no effect.

        Raises:
            RuntimeError: The calling thread has acquired nothing with this object.
            RequestError: The cluster did not answer. The client keeps trying in the background
                until the lease is released or the session has ended.
        """
        if held is None:
            held = self._last_acquired(threading.get_ident())
        try:
            self._client._run(self._release(held))
        except BaseException:
            self._release_later(held)
            raise

    def locked(self) -> bool:
        """Return whether the lock or leadership is held, or all permits of a semaphore are."""
        return self._client._run(self._queue.is_full())

    def contenders(self) -> Contenders:
        """Return the current holders and waiters."""
        return self._client._run(self._queue.contenders())

    def __enter__(self) -> Held:
        """Wait for a lease.

        Raises:
            Timeout: Others held it for the timeout of this object. Nothing is held.
        """
        block = entered()
        begun: list[Held] = []
        try:
            clear = self._abandon_block
            return self._client._run(self._enter(begun, threading.get_ident(), block, clear))
        except BaseException:
            self._abandon(begun)
            raise

    @noticed_end
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Release the lease. If that fails, the client keeps trying in the background.

        Neither of the errors below is raised if the block has raised an exception, or if its last
        check of the lease has already shown that the lease is at risk or lost.

        Raises:
            LeaseLost: The lease was lost during the block.
            RequestError: The lease could not be released now.
        """
        with self._leave_block(threading.get_ident(), kind) as held:
            self.release(held)


class Lock(LockBase[Commands[Any]], _LeaseHolder):
    """A distributed lock with a name.

        with Lock(cache, "nightly") as held:
            cache.set("report", build(), fence=held.fence)

    The lock belongs to the client's session. If the holder fails, the lock is released after
    ``session_ttl`` seconds. Clients get the lock in the order in which they asked for it.

    A process that was paused for longer than that may still believe that it holds the lock. Pass
    ``held.fence`` to writes: the cluster then rejects them once the lock is lost. For other side
    effects, check ``held.check()``, ``held.at_risk`` or ``held.remaining`` first, or pass
    ``on_risk``. The client calls ``on_risk(held)`` in a separate thread when only a third of the
    lease is left, and again when the lock is lost.

    If a holder did not release the lock, the next holder waits ``delay`` more seconds before it
    starts, even beyond its ``timeout``.

    With a ``timeout``, a block whose lock is not free within this many seconds raises ``Timeout``,
    and :meth:`acquire` returns None. :meth:`contenders` shows the ``identifier`` of the holder and
    of each waiter: by default their host and process.
    """


class Semaphore(SemaphoreBase[Commands[Any]], _LeaseHolder):
    """A distributed semaphore: at most ``places`` clients hold it at a time.

    It has the same guarantees as :class:`Lock`, including the fence. All clients must use the same
    ``places`` for a name.
    """


class Election(ElectionBase[Commands[Any]], _LeaseHolder):
    """A leader election among the clients that use the same name.

        with Election(cache, "cron", candidate=hostname) as leadership:
            while not leadership.at_risk:
                ...

    :meth:`leader` returns the ``candidate`` of the current leader. The guarantees are the same as
    for :class:`Lock`.
    """

    def leader(self) -> bytes | None:
        """Return the ``candidate`` of the current leader, or None if there is no leader."""
        return self._client._run(self._queue.first())

    def run(self, function: Callable[[Held], T]) -> T:
        """Wait for leadership, call ``function``, then step down. Return the function's result."""
        with self as leadership:
            return function(leadership)


class _AsyncLeaseHolder(LeaseHolderBase[AsyncCommands[Any]]):
    """The methods that the asyncio lock, semaphore and election have in common."""

    async def acquire(self, timeout: Seconds | None = None) -> Held | None:
        """Acquire the lock, permit or leadership; return its lease, or None after ``timeout``.

        ``timeout`` is in seconds, and defaults to the timeout of this object. If neither is set,
        the call waits forever. Some values have a special meaning:

        - True or -1: wait forever, like ``threading.Lock``.
        - False, 0 or any other negative number: try once.

        Raises:
            Unsupported: The client has no session.
            RequestError: The cluster did not answer. Nothing is held.
            RuntimeError: The calling task already holds the only lease of this name in an
                ``async with`` block, so it would wait forever.
        """
        begun: list[Held] = []
        try:
            return await self._client._run(self._acquire(begun, timeout, _current_task()))
        except BaseException:
            self._abandon(begun)
            raise

    async def release(self, held: Held | None = None) -> None:
        """Release ``held``, by default the lease that the calling task acquired last.

        Releasing a lease that was lost has no effect.

        Raises:
            RuntimeError: The calling task has acquired nothing with this object.
            RequestError: The cluster did not answer. The client keeps trying in the background
                until the lease is released or the session has ended.
        """
        if held is None:
            held = self._last_acquired(_current_task())
        try:
            await self._client._run(self._release(held))
        except BaseException:
            self._release_later(held)
            raise

    async def locked(self) -> bool:
        """Return whether the lock or leadership is held, or all permits of a semaphore are."""
        return await self._client._run(self._queue.is_full())

    async def contenders(self) -> Contenders:
        """Return the current holders and waiters."""
        return await self._client._run(self._queue.contenders())

    async def __aenter__(self) -> Held:
        """Wait for a lease.

        Raises:
            Timeout: Others held it for the timeout of this object. Nothing is held.
        """
        block = entered()
        begun: list[Held] = []
        try:
            clear = after_aexit(self._abandon_block)
            return await self._client._run(self._enter(begun, _current_task(), block, clear))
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
        """Release the lease. If that fails, the client keeps trying in the background.

        Neither of the errors below is raised if the block has raised an exception, or if its last
        check of the lease has already shown that the lease is at risk or lost.

        Raises:
            LeaseLost: The lease was lost during the block.
            RequestError: The lease could not be released now.
        """
        with self._leave_block(_current_task(), kind) as held:
            await self.release(held)


class AsyncLock(LockBase[AsyncCommands[Any]], _AsyncLeaseHolder):
    """A distributed lock with a name.

        async with AsyncLock(cache, "nightly") as held:
            await cache.set("report", build(), fence=held.fence)

    It has the arguments and the guarantees of :class:`Lock`. ``on_risk`` runs in the event loop,
    and must not be a coroutine function.
    """


class AsyncSemaphore(SemaphoreBase[AsyncCommands[Any]], _AsyncLeaseHolder):
    """A distributed semaphore: at most ``places`` clients hold it at a time.

    It has the same guarantees as :class:`AsyncLock`, including the fence. All clients must use the
    same ``places`` for a name.
    """


class AsyncElection(ElectionBase[AsyncCommands[Any]], _AsyncLeaseHolder):
    """A leader election among the clients that use the same name.

        async with AsyncElection(cache, "cron", candidate=hostname) as leadership:
            while not leadership.at_risk:
                ...

    :meth:`leader` returns the ``candidate`` of the current leader. The guarantees are the same as
    for :class:`AsyncLock`.
    """

    async def leader(self) -> bytes | None:
        """Return the ``candidate`` of the current leader, or None if there is no leader."""
        return await self._client._run(self._queue.first())

    async def run(self, function: Callable[[Held], Awaitable[T]]) -> T:
        """Wait for leadership, call ``function``, then step down. Return the function's result."""
        async with self as leadership:
            return await function(leadership)


def _current_task() -> object:
    import asyncio  # noqa: PLC0415 - slow to import, and blocking clients do not need it

    return asyncio.current_task()
