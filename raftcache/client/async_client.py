"""The asyncio client. It sends concurrent calls in batches and numbers writes in a session."""

import asyncio
import weakref
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Self, TypeVar, overload

from raftcache.errors import TooLarge
from raftcache.operations import BACKGROUND_OPS

from .async_watch import AsyncWatch
from .client_base import ClientBase, Endpoints, Folder
from .commands import AsyncCommands, Commands, as_coroutine
from .connections.asyncio.batching import BatchQueue
from .connections.asyncio.direct_calls import AsyncDirectCalls, Deliver
from .connections.asyncio.session import AsyncSessionManager
from .connections.asyncio.transport import AsyncTransport
from .connections.shared.session_manager import Cleanup
from .fixture_client import local_client
from .locks.locks import AsyncLock, OnRisk
from .namespaces import NamespaceBase
from .queues.queues import AsyncJob, AsyncWorkQueue
from .requests import maps, wire_format
from .requests.clock import now_ms
from .requests.routing import Kind
from .requests.sessions import TTL_S, Session
from .requests.specs import RequestSpec
from .requests.steps import Await, Changed, Steps, await_steps
from .requests.value_codecs import AnyCodec, Codec, CodecName, Seconds, StrCodec, Text, V
from .watch import Cursor
from .weak_set import SharedWeakSet

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .client_base import AsyncBytesOptions as BytesOptions
    from .client_base import AsyncCodecOptions as CodecOptions

T = TypeVar("T")

_POLL_S = 0.002
CANCELLED_WORKERS_S = 1.0
"""How long ``close`` waits for cancelled tasks to requeue their jobs."""
CACHED_READS_MAX = 1_000
CACHED_WRITES_MAX = 64
"""How many requests cached functions have in flight. The timeout of a further request begins when
it is sent, or the requests of a large ``gather`` would all expire in the queue."""
_CLOSED = "this AsyncClient is closed; an `async with` block opens it again"


class _Slots(dict[bool, asyncio.Semaphore]):
    """The two semaphores that limit the concurrent requests of cached functions.

    The key is True for writes, and False for reads.
    """


class AsyncClient(AsyncCommands[V], ClientBase[V]):
    """An asyncio client of a Raft Cache cluster, with the methods of :class:`Client` as coroutines.

    It gives the same guarantees as :class:`Client` and has the same arguments. Any number of calls
    can run concurrently. Calls that start at the same time are sent in one request; each keeps its
    own outcome and deadline. With ``coalesce=False``, each call is a request of its own. If a call
    is cancelled, its write may still take effect.

    A client belongs to the event loop of its first call, which also runs the listeners. When that
    loop is closed, the client continues in the next loop, with the same session and its locks. A
    client that was closed opens again in ``async with``.

    The event loop renews the session. If the loop is blocked for two thirds of ``session_ttl``, the
    client can lose its locks, its claimed jobs and its bound keys.

    ``items`` and ``keys`` return asynchronous iterators, for ``async for``. ``pipeline``, ``lock``
    and ``queue`` return the asyncio classes, which have ``async with`` blocks.
    """

    _sessions: AsyncSessionManager
    _direct: AsyncDirectCalls

    @overload
    def __init__(
        self: "AsyncClient[bytes]", endpoints: Endpoints, **options: "Unpack[BytesOptions]"
    ) -> None: ...
    @overload
    def __init__(
        self: "AsyncClient[str]", endpoints: Endpoints, **options: "Unpack[CodecOptions[StrCodec]]"
    ) -> None: ...
    @overload
    def __init__(
        self: "AsyncClient[Any]", endpoints: Endpoints, **options: "Unpack[CodecOptions[AnyCodec]]"
    ) -> None: ...
    @overload
    def __init__(
        self, endpoints: Endpoints, **options: "Unpack[CodecOptions[Codec[V]]]"
    ) -> None: ...
    def __init__(
        self,
        endpoints: Endpoints,
        *,
        timeout: Seconds = 5.0,
        codec: CodecName | Codec[V] = "bytes",
        exactly_once: bool = True,
        session_ttl: Seconds = TTL_S,
        coalesce: bool = True,
        key: str | Path | None = None,
    ) -> None:
        super().__init__(
            endpoints,
            codec,
            timeout=timeout,
            exactly_once=exactly_once,
            session_ttl=session_ttl,
            key=key,
        )
        self._coalesce = coalesce

    def _connect(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._transport = AsyncTransport(self._routing)
        self._queues: dict[Kind, BatchQueue] = {}
        self._unstarted: set[AsyncWatch[Any]] = set()
        """The watches that do not know their first revision yet. Calls on keys wait for them."""
        self._jobs: SharedWeakSet[AsyncJob[Any]] = SharedWeakSet()
        self._sessions = AsyncSessionManager(
            self._transport, self._listeners, self._ttl_ms, exactly_once=self._exactly_once
        )

    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[BytesOptions]"
    ) -> "AsyncClient[bytes]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[StrCodec]]"
    ) -> "AsyncClient[str]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[AnyCodec]]"
    ) -> "AsyncClient[Any]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[Codec[T]]]"
    ) -> "AsyncClient[T]": ...
    @classmethod
    def local(cls, folder: Folder = None, **options: Any) -> "AsyncClient[Any]":
        """Return a client of the local cluster, which :func:`local_endpoints` finds.

        In tests with the fixture ``raft_cluster``, this is the cluster of the current test. The
        options are the same as for :class:`AsyncClient`.

        Raises:
            NoLocalCluster: No cluster was found, or it is not running. The message says what to do.
        """
        return local_client(cls, folder, options)

    @overload
    def namespace(self, prefix: Text, codec: None = None) -> "AsyncNamespace[V]": ...
    @overload
    def namespace(self, prefix: Text, codec: Literal["bytes"]) -> "AsyncNamespace[bytes]": ...
    @overload
    def namespace(self, prefix: Text, codec: StrCodec) -> "AsyncNamespace[str]": ...
    @overload
    def namespace(self, prefix: Text, codec: AnyCodec) -> "AsyncNamespace[Any]": ...
    @overload
    def namespace(self, prefix: Text, codec: Codec[T]) -> "AsyncNamespace[T]": ...
    def namespace(
        self, prefix: Text, codec: CodecName | Codec[Any] | None = None
    ) -> "AsyncNamespace[Any]":
        """Return a view of the keys with ``prefix``, over the same connections and session.

        Its methods take and return keys without the prefix. By default, it has the same codec.
        """
        return AsyncNamespace(self, prefix, codec)

    count = as_coroutine(Commands[V].count)

    def lock(
        self,
        name: str,
        *,
        timeout: Seconds | None = None,
        delay: Seconds = 0.0,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> AsyncLock:
        """Return the :class:`AsyncLock` with this name, for an ``async with`` block.

        ``timeout`` limits the wait for the lock.

        The client renews the lock in the background. If it can't reach the cluster for
        ``session_ttl`` seconds, the lock is lost, so pass ``held.fence`` to your writes.
        """
        return AsyncLock(
            self, name, timeout=timeout, delay=delay, on_risk=on_risk, identifier=identifier
        )

    def queue(
        self, name: str, *, max_attempts: int = 5, retry_delay: Seconds = 0.0
    ) -> AsyncWorkQueue[V]:
        """Return the :class:`AsyncWorkQueue` with this name."""
        return AsyncWorkQueue(self, name, max_attempts=max_attempts, retry_delay=retry_delay)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        from_rev: int | None = None,
        prev: bool = False,
    ) -> AsyncWatch[V]:
        """Return an asynchronous iterator over the changes of a key or of keys with ``prefix``.

        It has the same arguments and guarantees as :meth:`Client.watch`. The watch uses the
        connections of its client.

        This method is not a coroutine, so without ``from_rev`` the watch starts in the background:

        - The watch includes every change that this client makes after this call, because the
          client's reads and writes wait until the watch has started.
        - To miss no change by other clients, enter the watch with ``async with``. The watch
          includes all changes from then on. A successful read or write has the same effect.

        Raises:
            Compacted: (from the iterator) The cluster no longer has the history back to
                ``from_rev``. Read the keys again and watch from that revision.
        """
        return self._watch(Cursor(self._requests.codec, key, prefix, from_rev=from_rev, prev=prev))

    def _watch(self, cursor: Cursor[V]) -> AsyncWatch[V]:
        self._check_usable()
        watch = AsyncWatch(cursor, self._transport, self._transport_of_loop, self._timeout * 1_000)
        self._watches.add(watch)
        if cursor.next_rev is None:
            self._notice_fork()
            watch._start_soon(self._unstarted)  # noqa: SLF001 - a part of the client
        return watch

    async def _await_watches(self, deadline_ms: float) -> None:
        """Wait until all watches have started, so that they miss nothing after the next call."""
        for watch in list(self._unstarted):
            await watch._await_start(deadline_ms)  # noqa: SLF001 - a part of the client
        self._check_usable()

    def _set_later(self, fields: maps.Operation) -> Steps[int]:
        if self._unstarted:
            yield Await(self._await_watches(self._deadline_ms(None)))
        return (yield from super()._set_later(fields))

    async def session(self, *, timeout: Seconds | None = None) -> Session:
        """Return the current session; open one if there is none.

        Raises:
            Unsupported: The client was created with ``exactly_once=False``.
        """
        self._check_usable()
        self._own_loop()
        return await self._sessions.require(self._transport, self._deadline_ms(timeout))

    async def close(self) -> None:
        """Send queued writes, end the session and close all connections. Doing so twice is safe.

        First, cancelled tasks get up to a second to postpone the jobs that they have claimed. Then
        watches end, and running calls fail. A write that was already sent raises
        ``OutcomeUnknown``. Any other running call, and every later call, raises ``ValueError``.
        """
        self._notice_fork()
        if self._transport.closed:
            return
        self._own_loop()
        try:
            await self._wait_for_cancelled_workers()
        finally:
            if not self._transport.closed:
                await self._close()

    async def _wait_for_cancelled_workers(self) -> None:
        """Give cancelled tasks a short time to postpone their claimed jobs.

        This waits for any cancelled task, because a task may have passed its job to another task.
        """
        deadline_ms = now_ms() + CANCELLED_WORKERS_S * 1_000
        while now_ms() < deadline_ms and not all(job._ended for job in self._jobs):  # noqa: SLF001
            if not any(
                task.cancelling() for task in asyncio.all_tasks() - {asyncio.current_task()}
            ):
                return
            await asyncio.sleep(_POLL_S)

    async def _close(self) -> None:
        self._is_closing = True
        for watch in list(self._watches):
            watch.close()
        tasks = [task for queue in self._queues.values() for task in queue.close()]
        tasks += [*self._direct.continue_all(), *self._sessions.stop()]
        try:
            await self._run(self._finish_writes(in_outage=True))
        finally:
            await self._end_session(tasks)

    async def _end_session(self, tasks: list[asyncio.Future[Any]]) -> None:
        """Release locks and jobs, even if the caller is cancelled, and close the connections."""
        try:
            await _finish(asyncio.create_task(self._sessions.close(self._transport)))
        finally:
            self._transport.close()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def __aenter__(self) -> Self:
        """Return the client. If it was closed, it opens again, with a new session."""
        self._notice_fork()
        if self._transport.closed:
            self._connect()
            self._is_closing = False
            self._write_queue = None
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the client."""
        await self.close()

    async def _perform(self, spec: RequestSpec[T], timeout: Seconds | None) -> T:
        """Send one request, in a batch if possible, and return the result of its method."""
        self._check_usable()
        loop = self._own_loop()
        deadline_ms = self._deadline_ms(timeout)
        if self._unstarted and spec.op not in BACKGROUND_OPS and not spec.any_node:
            await self._await_watches(deadline_ms)
        if self._write_queue is not None and (keys := self._write_queue.keys_of(spec.fields)):
            await self._run(self._write_queue.wait(keys, deadline_ms))
            self._check_usable()
        if spec.joins and self._coalesce:
            queue = self._queues.get(spec.kind)
            if queue is None:
                send = partial(self._sessions.send, self._transport)
                queue = self._queues[spec.kind] = BatchQueue(
                    loop, spec.kind, send, self._direct.send
                )
            try:
                reply = await queue.submit(spec, deadline_ms)
            except TooLarge:
                if spec.kind is Kind.MUTATION:
                    raise
                # The results of a batch together may have exceeded the size of a reply.
            else:
                if spec.kind is Kind.MUTATION:
                    wire_format.check_result_kept(reply)
                return spec.read(reply)
        return spec.read(await self._sessions.send(self._transport, spec, deadline_ms))

    def _send_now(self, spec: RequestSpec[Any], timeout: float, deliver: Deliver) -> bool:
        """Send a request for the leader without a task, if possible; return whether it was sent."""
        self._own_loop()
        deadline_ms = now_ms() + timeout * 1_000
        return not self._is_closing and self._direct.send(spec, deadline_ms, deliver)

    async def _run(self, steps: Steps[T], timeout: Seconds | None = None) -> T:
        """Perform the steps of a call and return its result."""
        deadline = self._deadline_ms(timeout) / 1_000
        return await await_steps(steps, lambda step: self._perform_step(step, deadline))

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def _await(self, result: Awaitable[T]) -> T:
        return await result

    async def _await_change(self, step: Changed) -> object | None:
        async with self.watch(step.key, prefix=step.prefix, from_rev=step.from_rev) as watch:
            return await watch.next(step.seconds)

    def _start_cleanup(self, cleanup: Cleanup) -> None:
        self._own_loop()
        self._sessions.start_cleanup(cleanup)

    def _check_usable(self) -> None:
        if self._is_closing:
            raise ValueError(_CLOSED)

    def _own_loop(self) -> asyncio.AbstractEventLoop:
        """Return the running event loop, which the client belongs to from now on.

        If its previous loop was closed, the client connects anew and keeps its session.
        """
        self._notice_fork()
        loop = asyncio.get_running_loop()
        if self._loop is loop:
            return loop
        if self._loop is not None:
            if not self._loop.is_closed():
                raise RuntimeError(
                    "an AsyncClient belongs to one event loop: create a client in each loop"
                )
            self._direct.abandon()
            self._transport.abandon()
            self._transport = AsyncTransport(self._routing)
            self._queues = {}
            self._sessions.resume(self._transport)
        self._direct = AsyncDirectCalls(loop, self._transport, self._sessions)
        self._slots: Callable[[], _Slots | None] = lambda: None
        self._loop = loop
        return loop

    def _cached_slots(self) -> _Slots:
        """Return the semaphores that limit the requests of cached functions in this event loop.

        The semaphores are discarded whenever no call uses them. Otherwise a permit could be lost
        for good, because an exception from a signal handler can prevent its release.
        """
        self._check_usable()
        self._own_loop()
        if (slots := self._slots()) is None:
            slots = _Slots()
            slots[False] = asyncio.Semaphore(CACHED_READS_MAX)
            slots[True] = asyncio.Semaphore(CACHED_WRITES_MAX)
            self._slots = weakref.ref(slots)
        return slots

    def _transport_of_loop(self) -> AsyncTransport:
        self._own_loop()
        return self._transport


class AsyncNamespace(NamespaceBase[V], AsyncClient[V]):
    """A view of the keys with a prefix, returned by :meth:`AsyncClient.namespace`.

    It has all methods of a client, and can be passed to recipes and near caches. It shares the
    connections, the session and the listeners of its client.
    """

    _client: AsyncClient[Any]

    async def session(self, *, timeout: Seconds | None = None) -> Session:
        """Return the session of the client; open one if there is none."""
        return await self._client.session(timeout=timeout)

    async def close(self) -> None:
        """End the watches of this view. The connections stay open, and the view remains usable."""
        self._close_watches()

    async def __aenter__(self) -> Self:
        """Return the view."""
        return self


async def _finish(task: asyncio.Task[None]) -> None:
    """Wait until ``task`` is done. If the caller is cancelled meanwhile, raise that afterwards.

    This needs a loop, because anyio repeats the cancellation at every ``await``.
    """
    cancellation = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation is not None:
        raise cancellation
    task.result()
