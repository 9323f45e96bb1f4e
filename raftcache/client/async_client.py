"""The asyncio client. It sends concurrent calls in batches and numbers writes in a session."""

import asyncio
import contextlib
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from ..errors import (
    BadRequest,
    Conflict,
    IndefiniteError,
    RequestError,
    SessionExpired,
    StaleSeq,
    TooLarge,
    Unreachable,
    Unsupported,
)
from .async_commands import AsyncCommands
from .async_keepalive import AsyncSessionKeepalive
from .async_watch import AsyncWatch
from .client_base import ClientBase, Endpoints, Folder
from .connections.async_transport import AsyncTransport
from .connections.batching import BatchQueue
from .discovery import local_arguments
from .fixture_client import local_client
from .requests import codec, routing, specs
from .requests.clock import now_ms
from .requests.codec import Fields
from .requests.routing import Kind
from .requests.sessions import TTL_S, OpenBackoff, Session, State
from .requests.specs import RequestSpec, Results
from .requests.steps import Changed, Steps
from .requests.values import AnyCodec, Codec, CodecName, StrCodec, Text, V
from .watch import Cursor

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .client_base import AsyncBytesOptions as BytesOptions
    from .client_base import AsyncCodecOptions as CodecOptions

T = TypeVar("T")

_CLOSED = "this AsyncClient is closed; an `async with` block opens it again"
_CLOSE_SESSION_MS = 500
_RECHECK_S = 0.005
_CLEAR_AGAIN_S = 0.05


class AsyncClient(AsyncCommands[V], ClientBase[V]):
    """An asyncio client of a Raft Cache cluster, with the methods of :class:`Client` as coroutines.

    It gives the same guarantees as :class:`Client` and has the same arguments. Any number of calls
    can run concurrently. Calls that start at the same time are sent in one request; each keeps its
    own outcome and deadline. With ``coalesce=False``, each call is a request of its own. If a call
    is cancelled, its write may still take effect.

    A client belongs to the event loop of its first call, which also runs the listeners. When that
    loop is closed, the client continues in the next one, with the same session and its locks. A
    client that was closed opens again in ``async with``.
    """

    _session: Session | None = None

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
        timeout: float = 5.0,
        codec: CodecName | Codec[V] = "bytes",
        exactly_once: bool = True,
        session_ttl: float = TTL_S,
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
        self._session = None
        self._transport = AsyncTransport(self._routing)
        self._queues: dict[Kind, BatchQueue] = {}
        self._backoff = OpenBackoff()
        self._opening: asyncio.Task[None] | None = None
        self._keepalive = AsyncSessionKeepalive(self._transport, self._listeners)
        self._clearing: dict[asyncio.Task[None], tuple[Session, RequestSpec[Results]]] = {}
        self._unfinished: list[tuple[Session, RequestSpec[Results]]] = []
        """What the tasks of a closed event loop had still to clear."""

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
        options are those of :class:`AsyncClient`.

        Raises:
            NoLocalCluster: No cluster was found, or it is not running. The message says what to do.
        """
        if folder is None:
            return local_client(AsyncClient, options)
        return AsyncClient(**local_arguments(folder, options))

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        from_rev: int | None = None,
        prev: bool = False,
    ) -> AsyncWatch[V]:
        """Return an asynchronous iterator over the changes of a key or of keys with ``prefix``.

        The watch starts at revision ``from_rev``. By default it starts with the first change after
        its ``async with`` block is entered or, without a block, after the iteration begins. It
        continues until it is closed, also after a leader change, and neither skips nor repeats
        events. With ``prev``, each event also has the previous value.

        Raises:
            Compacted: (from the iterator) The cluster no longer has the history back to
                ``from_rev``. Read the keys again and watch from that revision.
        """
        cursor = Cursor(self._requests.codec, key, prefix, from_rev=from_rev, prev=prev)
        if self._is_closing:
            raise ValueError(_CLOSED)
        watch = AsyncWatch(cursor, self._transport, self._transport_of_loop)
        self._watches.add(watch)
        return watch

    async def session(self, *, timeout: float | None = None) -> Session:
        """Return the current session; open one if there is none.

        Raises:
            Unsupported: The client was created with ``exactly_once=False``, or the cluster does not
                support sessions yet.
        """
        if not self._exactly_once:
            raise Unsupported("this client was made with exactly_once=False: it has no session")
        self._notice_fork()
        self._backoff.retry_at_ms = 0
        session = await self._live_session(self._deadline_ms(timeout))
        if session is None:
            raise Unsupported("the cluster knows no sessions: all of its nodes must be upgraded")
        return session

    async def close(self) -> None:
        """End the session and close all connections. Closing a client twice has no effect.

        Calls that are still running fail at once: with ``OutcomeUnknown`` if they are writes that
        were already sent, otherwise with ``ValueError``. Later calls raise ``ValueError``. Watches
        end.
        """
        self._notice_fork()
        if self._transport.closed:
            return
        self._own_loop()
        self._is_closing = True
        for watch in [*self._watches]:
            watch.close()
        tasks = [task for queue in self._queues.values() for task in queue.close()]
        tasks += self._keepalive.stop()
        tasks += self._clearing
        for task in self._clearing:
            task.cancel()  # the cluster deletes the keys when the session ends
        session, self._session = self._session, None
        try:
            if session is not None and not session.ended:
                session.ended = True
                await self._close_session(session)
        finally:
            self._transport.close()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def __aenter__(self) -> Self:
        """Return the client. If it was closed, it opens again, with a new session."""
        self._notice_fork()
        if self._transport.closed:
            self._connect()
            self._is_closing = False
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the client."""
        await self.close()

    async def _perform(self, spec: RequestSpec[T], timeout: float | None) -> T:
        """Send one request, in a batch if possible, and return the result of its method."""
        if self._is_closing:
            raise ValueError(_CLOSED)
        loop = self._own_loop()
        deadline_ms = self._deadline_ms(timeout)
        if spec.joins and self._coalesce:
            queue = self._queues.get(spec.kind)
            if queue is None:
                queue = self._queues[spec.kind] = BatchQueue(loop, spec.kind, self._send)
            try:
                reply = await queue.submit(spec, deadline_ms)
            except TooLarge:
                if spec.kind is Kind.MUTATION:
                    raise
                # The results of a batch together may have exceeded the size of a reply.
                reply = await self._send(spec, deadline_ms)
        else:
            reply = await self._send(spec, deadline_ms)
        if spec.kind is Kind.MUTATION:
            codec.check_result_kept(reply)
        return spec.read(reply)

    async def _run(self, steps: Steps[T], timeout: float | None = None) -> T:
        """Perform the steps of a call and return its result."""
        deadline = self._deadline_ms(timeout) / 1_000
        try:
            step = next(steps)
            while True:
                try:
                    result = await self._perform_step(step, deadline)
                except BaseException as error:  # noqa: BLE001 - the generator handles it
                    step = steps.throw(error)
                else:
                    step = steps.send(result)
        except StopIteration as end:
            done: T = end.value
            return done

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def _await_change(self, step: Changed) -> object | None:
        async with self.watch(step.key, prefix=step.prefix, from_rev=step.from_rev) as watch:
            return await watch.next(step.seconds)

    async def _send(self, spec: RequestSpec[Any], deadline_ms: float) -> Fields:
        """Send one request. Writes are numbered in the session."""
        while spec.kind is Kind.MUTATION and self._exactly_once:
            session = await self._live_session(deadline_ms)
            if session is None:
                break
            await self._wait_for_numbers(session, len(spec.fields.get("ops", "1")), deadline_ms)
            call = routing.Call(self._routing, Kind.ONCE, deadline_ms)
            fields, numbers = codec.with_sequence_numbers(spec.fields, session)
            try:
                reply = await self._transport.perform(call, spec.op, fields)
                codec.check_session_alive(fields, reply)
            except (SessionExpired, StaleSeq):
                self._on_expired(session)
                # Rejected on the first attempt: the write had no effect, so repeat it in a new
                # session. A number is stale if the cluster was replaced, and the new one has given
                # the id of this session to another client.
                if call.in_doubt:
                    raise
            else:
                return reply
            finally:
                numbers.settle()
        call = routing.Call(self._routing, spec.kind, deadline_ms, spec.pinned, spec.any_node)
        return await self._transport.perform(call, spec.op, spec.fields)

    async def _live_session(self, deadline_ms: float) -> Session | None:
        """Return the session, opened if necessary; None if the cluster does not support them yet.

        One task at a time opens a session, and it ends independently of the calls that wait for it.
        An ``asyncio.Lock`` could stay locked if a signal handler raises an exception.
        """
        loop, started_ms = self._own_loop(), now_ms()
        while self.state in (None, State.LOST):
            if self._is_closing:
                raise ValueError(_CLOSED)
            now = now_ms()
            if started_ms < self._backoff.retry_at_ms:
                return None
            if self._opening is None or self._opening.done():
                self._opening = loop.create_task(self._open_session(deadline_ms))
                await self._opening
            elif now < deadline_ms:
                await asyncio.wait([self._opening], timeout=(deadline_ms - now) / 1_000)
            else:
                raise Unreachable(
                    "nothing was written, because no session could be opened before the deadline"
                )
        return self._session

    async def _open_session(self, deadline_ms: float) -> None:
        """Open a session, or record that the cluster does not support sessions yet.

        If the reply is lost, a second session is opened. The unused one expires.
        """
        now = now_ms()
        call = routing.Call(self._routing, Kind.READ, deadline_ms)
        try:
            reply = await self._transport.perform(call, "session_open", {"ttl_ms": self._ttl_ms})
        except (Unsupported, BadRequest):
            await asyncio.sleep(self._backoff.on_refusal(now_ms(), deadline_ms) / 1_000)
            return
        except IndefiniteError as error:
            raise specs.no_session(error) from error
        # If the reply took longer than the TTL, this session may have ended already.
        session = Session(reply["session"], self._ttl_ms, now)
        if self.state in (None, State.LOST) and not self._is_closing:
            self._keepalive.keep(session)
            self._session = session

    def _clear(self, session: Session, spec: RequestSpec[Results]) -> None:
        task = self._own_loop().create_task(self._clear_until_done(session, spec))
        self._clearing[task] = session, spec

        def on_end(ended: asyncio.Task[None]) -> None:
            if ended.cancelled() and not self._is_closing:
                return  # the loop ends, and the next one continues
            self._clearing.pop(ended, None)
            # Only an exception from a signal handler ends it early; then the keys still exist.
            if not (self._is_closing or ended.exception() is None):
                self._clear(session, spec)

        task.add_done_callback(on_end)

    async def _clear_until_done(self, session: Session, spec: RequestSpec[Results]) -> None:
        """Try to delete keys until it succeeds or their session has ended."""
        last = session.numbers.last
        while session.state(now_ms()) is not State.LOST:
            # The write that created the keys may still be in transit. The cluster rejects it once
            # `ack` has passed its number.
            is_settled = session.numbers.ack >= last
            with contextlib.suppress(RequestError):
                *_, deleted = await self._perform(spec, None)
                if is_settled and isinstance(deleted, bool | Conflict):
                    return
            await asyncio.sleep(_CLEAR_AGAIN_S)

    def _on_expired(self, session: Session) -> None:
        """Record that a session has ended early."""
        session.ended = True
        if session is self._session:
            self._keepalive.notify(session)

    async def _wait_for_numbers(self, session: Session, count: int, deadline_ms: float) -> None:
        """Wait until ``count`` writes can be numbered, if too many older ones are unanswered."""
        while session.numbers.free < count:
            if now_ms() >= deadline_ms:
                raise specs.no_number()
            await asyncio.sleep(_RECHECK_S)

    async def _close_session(self, session: Session) -> None:
        """Close the session at the cluster, which releases its locks at once."""
        call = routing.Call(self._routing, Kind.READ, now_ms() + _CLOSE_SESSION_MS)
        with contextlib.suppress(RequestError):  # then the session expires
            await self._transport.perform(call, "session_close", {"session": session.id})

    def _own_loop(self) -> asyncio.AbstractEventLoop:
        """Return the running event loop, which the client belongs to from now on."""
        self._notice_fork()
        loop = asyncio.get_running_loop()
        if self._loop is loop:
            return loop
        self._leave_closed_loop()
        if self._loop is not None:
            raise RuntimeError("an AsyncClient belongs to one event loop: make one in each")
        self._loop = loop
        if self._session is not None:
            self._keepalive.keep(self._session)
        while self._unfinished:
            self._clear(*self._unfinished.pop())
        return loop

    def _transport_of_loop(self) -> AsyncTransport:
        self._own_loop()
        return self._transport

    def _leave_closed_loop(self) -> None:
        """If the event loop of the client was closed, connect anew. The session stays."""
        if self._loop is not None and self._loop.is_closed():
            session, keepalive = self._session, self._keepalive
            unfinished = [*self._unfinished, *self._clearing.values()]
            self._transport.abandon()
            self._connect()
            keepalive.move_to(self._transport)
            self._session, self._keepalive, self._unfinished = session, keepalive, unfinished
