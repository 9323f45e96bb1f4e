"""The settings, the listeners and the session state of a client, blocking or not."""

# ruff: noqa: SLF001 - the root is a client, too

import weakref
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Generic, Literal, TypeAlias, TypedDict, TypeVar

import msgspec

from .client_key import find_key
from .connections.blocking.write_queue import WriteQueue
from .connections.shared.session_manager import NO_CHANGE, Cleanup, SessionManager, Undo
from .forks import RenewedAfterFork, process_lock
from .requests import maps, specs
from .requests.clock import left, now_ms
from .requests.durations import parse_client_timeout, parse_timeout, session_ttl_ms_of
from .requests.response_times import RoundTrip
from .requests.routing import Routing
from .requests.sessions import Listener, Session, State
from .requests.steps import Await, Changed, NeedSession, Pause, Step, Steps, Within
from .requests.value_codecs import Codec, CodecName, Seconds, V, codec_of
from .resources import NotCopyable
from .weak_set import SharedWeakSet

Endpoints: TypeAlias = str | Sequence[str]
Folder: TypeAlias = str | Path | None


C = TypeVar("C")


class ClientOptions(TypedDict, total=False):
    """The options of a :class:`Client`, except the codec, which determines the client's type."""

    timeout: Seconds
    exactly_once: bool
    session_ttl: Seconds
    key: str | Path | None


class BytesOptions(ClientOptions, total=False):
    """The options of a client whose values are bytes."""

    codec: Literal["bytes"]


class CodecOptions(ClientOptions, Generic[C]):
    """The options of a client with another codec."""

    codec: C


class AsyncBytesOptions(BytesOptions, total=False):
    """The options of an :class:`AsyncClient` whose values are bytes."""

    coalesce: bool


class AsyncCodecOptions(CodecOptions[C], Generic[C], total=False):
    """The options of an :class:`AsyncClient` with another codec."""

    coalesce: bool


class _Lifetime(msgspec.Struct, gc=False):
    """Holds ``token``, an object whose finalizers run only when the client is really freed.

    Finalizers are attached to the token, which this class hides from the garbage collector. A
    finalizer on the client itself would run too early if the client is in a reference cycle: before
    the destructors of other objects, which may still use or close the client.
    """

    token: set[None] = set()


class ClientBase(NotCopyable, RenewedAfterFork, Generic[V]):
    """A client without its connections.

    A namespace has only ``_prefix``, ``_requests`` and ``_timeout``. So public methods and recipes
    reach all other state through ``_root``.
    """

    _sessions: SessionManager
    _prefix = b""
    """The beginning of all keys, in a namespace."""
    _near_background: Any = None
    """The threads that its near caches share."""

    # Each client defines these methods. The first three are coroutines in the asyncio client.
    _perform: Callable[..., Any]
    _run: Callable[..., Any]
    _await_change: Callable[..., Any]
    _watch: Callable[..., Any]

    def __init__(
        self,
        endpoints: Endpoints,
        codec: CodecName | Codec[V],
        *,
        timeout: Seconds,
        exactly_once: bool,
        session_ttl: Seconds,
        key: str | Path | None,
    ) -> None:
        super().__init__()
        self._routing = Routing(specs.parse_endpoints(endpoints), key=find_key(key))
        self._requests = specs.RequestBuilder(codec_of(codec))
        self._timeout = parse_client_timeout(timeout)
        nodes = self._routing.nodes
        nodes.watch_outage.timeout_ms = nodes.round_trip.timeout_ms = self._timeout * 1_000
        self._exactly_once = exactly_once
        self._ttl_ms = session_ttl_ms_of(session_ttl)
        self._lifetime = _Lifetime()
        self._is_closing = False
        self._write_queue: WriteQueue | None = None
        self._listeners: list[Listener] = []
        self._watches: SharedWeakSet[Any] = SharedWeakSet()
        """Everything that is closed with the client."""
        self._entered: dict[bytes, list[Any]] = {}
        """The leases of open ``with`` blocks, by queue, for recipes."""
        self._connect()

    def _connect(self) -> None:
        """Create the connections, which open on first use."""
        raise NotImplementedError

    def _after_fork(self) -> None:
        """Begin anew in a child process. The session and its locks are still the parent's."""
        self._write_queue = None
        if self._is_closing:
            return
        self._routing = Routing(self._routing.endpoints, key=self._routing.key)
        self._routing.nodes.watch_outage.is_active = False
        self._connect()

    def __repr__(self) -> str:
        """Return the endpoints and the state of the session."""
        state = self.state
        how = "no session yet" if state is None else state.value
        if self._is_closing:
            how = "closed"
        return f"<{type(self).__name__} of {', '.join(self._routing.endpoints)}: {how}>"

    def _advice(self) -> str:
        return (
            f"create a client there, with the endpoints {','.join(self._root._routing.endpoints)}"
        )

    def add_listener(self, listener: Listener) -> None:
        """Call ``listener`` with the new :class:`State` when the state of the session changes.

        Watches report outages to the listener, too. If a watch reaches no node within the client's
        timeout, the listener receives ``SUSPENDED``. The watch keeps trying, and the listener
        receives ``CONNECTED`` when the cluster answers again.

        A blocking client calls the listener in a separate thread, and calls it again if it raises a
        ``RequestError``. An asyncio client calls the listener once, in its event loop, and does not
        await its result: to use the client, the listener must start a task.
        """
        self._root._listeners.append(listener)

    def remove_listener(self, listener: Listener) -> None:
        """Stop calling ``listener``.

        Raises:
            ValueError: ``listener`` was not added to this client.
        """
        if listener not in self._root._listeners:
            raise ValueError(f"{listener!r} is not a listener of this client")
        self._root._listeners.remove(listener)

    @property
    def _root(self) -> "ClientBase[Any]":
        """The client that owns the connections and the session, and adds no prefix to keys."""
        return self

    @property
    def _round_trip(self) -> RoundTrip:
        return self._root._routing.nodes.round_trip

    @property
    def _session(self) -> Session | None:
        return self._root._sessions.current

    @property
    def state(self) -> State | None:
        """The state of the session, or None if the client has not opened a session yet."""
        self._root._notice_fork()
        session = self._root._session
        return None if session is None else session.state(now_ms())

    def write_stats(self) -> dict[str, int]:
        """Return how many writes with ``wait=False`` have succeeded, and how many have failed.

        An example is ``{"written": 120, "failed": 0}``. Writes that are still queued do not count.
        """
        self._root._notice_fork()
        if (queue := self._root._write_queue) is None:
            return {"written": 0, "failed": 0}
        return {"written": queue.written, "failed": queue.failed}

    def _enqueue(
        self: Any, ops: Sequence[maps.Operation], repair: Sequence[maps.Operation] = ()
    ) -> Steps[None]:
        """Add a write to the write queue, and return steps that wait while the queue is too full.

        The write is queued even if the steps never run. Its keys must include the namespace prefix.
        """
        self._check_usable()
        self._notice_fork()
        with process_lock():
            if (queue := self._write_queue) is None:
                queue = WriteQueue(self._routing, self._ttl_ms, exactly_once=self._exactly_once)
                self._write_queue = queue
                self._watches.add(queue)
                weakref.finalize(self._lifetime.token, queue.close).atexit = False
        waiting: Steps[None] = queue.put(ops, repair)
        if self._near_background is not None:
            self._near_background.drop(ops[0]["key"])
        return waiting

    def _set_later(self, fields: maps.Operation) -> Steps[int]:
        yield from self._enqueue([fields])
        return 0

    def _flush(self, timeout: Seconds | None) -> Steps[None]:
        self._notice_fork()
        deadline_ms = self._deadline_ms(timeout)
        if self._write_queue is not None:
            yield from self._write_queue.flush(deadline_ms)

    def _finish_writes(self, *, in_outage: bool) -> Steps[None]:
        """Wait for the queued writes, without a deadline.

        An outage ends the wait. With ``in_outage``, the wait continues for a limited time instead.
        """
        self._notice_fork()
        if (queue := self._write_queue) is not None:
            yield from queue.finish() if in_outage else queue.flush_unless_outage()

    def _delete_later(self, session: Session, spec: specs.RequestSpec[specs.Results]) -> None:
        """Delete keys in the background, after a recipe has failed to delete them.

        This also happens if ``session`` has ended, because the write that created the keys may have
        been retried in the current session.
        """
        if not session.is_inherited and (current := self._session) is not None:
            self._start_cleanup(Cleanup(current, spec, current.numbers.last))

    def _undo_later(self, undo: Undo) -> None:
        """End the claim of a job in the background, at the latest when the client is closed."""
        if (session := self._session) is not None and not self._is_closing:
            self._sessions.undos[undo] = None
            self._start_cleanup(Cleanup(session, NO_CHANGE, session.numbers.last, undo))

    def _start_cleanup(self, cleanup: Cleanup) -> None:
        raise NotImplementedError

    def _cached_slots(self) -> Any:
        """Return the semaphores that limit the requests of cached functions.

        Only the asyncio client has such semaphores. The blocking client returns None.
        """
        return None

    def _seconds(self, timeout: Seconds | None) -> float:
        return self._timeout if timeout is None else parse_timeout(timeout)

    def _deadline_ms(self, timeout: Seconds | None) -> float:
        seconds = self._timeout if timeout is None else parse_timeout(timeout)
        return now_ms() + seconds * 1_000

    def _perform_step(self: Any, step: Step, deadline: float) -> Any:
        """Perform a step of a call. An asyncio client returns an awaitable."""
        match step:
            case specs.RequestSpec():
                return self._perform(step, left(deadline))
            case Within():
                return self._perform(step.spec, step.seconds)
            case NeedSession():
                return self.session(timeout=step.seconds)
            case Pause():
                return self._sleep(step.seconds)
            case Await():
                return self._await(step.result)
            case Changed():
                return self._await_change(step)


def check_client(client: object, name: str, other: str, *, is_async: bool) -> None:
    """Check that a client is of the kind that the recipe ``name`` needs.

    Raises:
        TypeError: The client is of the other kind, which the recipe ``other`` is for.
    """
    if hasattr(client, "__aenter__") is not is_async:
        needed = "an AsyncClient" if is_async else "a Client"
        raise TypeError(f"{name} needs {needed}, not {client!r}: use {other} for this client")
