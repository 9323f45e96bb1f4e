"""The blocking client. Several threads can call it at the same time (see ``driver_pool``)."""

import weakref
from collections.abc import Awaitable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeVar, overload

from .change_waits import ChangeWaits
from .client_base import ClientBase, Endpoints, Folder
from .commands import Commands
from .connections.blocking.background_transport import BackgroundTransport
from .connections.blocking.driver_pool import DriverPool
from .connections.blocking.session import BlockingSessionManager
from .connections.blocking.transport import Interrupted
from .connections.shared.session_manager import Cleanup
from .connections.shared.threads import pause, refuse_eventlet
from .connections.shared.zmq_context import warn_of_dropped
from .fixture_client import local_client
from .locks.locks import Lock, OnRisk
from .namespaces import NamespaceBase
from .queues.queues import WorkQueue
from .requests.sessions import TTL_S, Session
from .requests.specs import RequestSpec
from .requests.steps import Changed, Steps, run_steps
from .requests.value_codecs import AnyCodec, Codec, CodecName, Seconds, StrCodec, Text, V
from .resources import Closeable
from .watch import FROM_NOW, Cursor, Watch

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .client_base import BytesOptions, CodecOptions

T = TypeVar("T")

_CLOSED = "this Client is closed"
_EXITING = "the program is exiting and no longer waits for the cluster: make this call earlier"


class Client(Commands[V], ClientBase[V], Closeable):
    """A blocking client of a Raft Cache cluster.

    Args:
        endpoints: The client addresses of one or more nodes, such as ``tcp://127.0.0.1:7401``, as a
            list or separated by commas. One reachable node is enough.
        timeout: The deadline of each call in seconds. Each method can override it.
        codec: How values are stored: "bytes", "str", "json", "msgpack" or a :class:`Codec`.
        exactly_once: Number the writes in a session, so that a write can be retried safely.
        session_ttl: The cluster ends the session after this many seconds without contact.
        key: The credential file of this client, for a cluster that requires one. By default, it
            is named by the environment variable RAFTCACHE_KEY, if that is set. Pass "" to use no
            credential.

    By default every write is applied at most once, even if nodes fail. With the first write the
    client opens a session and numbers its writes in that session. The client then retries a write
    until a node answers or the timeout passes. With ``exactly_once=False`` the client sends each
    write only once. If the reply is lost, the outcome is unknown.

    Every method raises a :class:`raftcache.errors.DefiniteError` if the operation had no effect and
    never will, and an :class:`raftcache.errors.IndefiniteError` if a write may have taken effect.

    A background thread keeps the session alive until :meth:`close`. Threads can share a client.
    After a fork, the client also works in the child process, with connections and a session of its
    own; the locks remain the parent's.
    """

    @overload
    def __init__(
        self: "Client[bytes]", endpoints: Endpoints, **options: "Unpack[BytesOptions]"
    ) -> None: ...
    @overload
    def __init__(
        self: "Client[str]", endpoints: Endpoints, **options: "Unpack[CodecOptions[StrCodec]]"
    ) -> None: ...
    @overload
    def __init__(
        self: "Client[Any]", endpoints: Endpoints, **options: "Unpack[CodecOptions[AnyCodec]]"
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

    def _connect(self) -> None:
        endpoints = self._routing.endpoints
        key = self._routing.key
        self._sessions = sessions = BlockingSessionManager(
            endpoints, key, self._listeners, self._ttl_ms, exactly_once=self._exactly_once
        )
        self._keepalive = sessions.keepalive
        self._drivers = DriverPool(self._routing, self._sessions)
        self._waits = ChangeWaits(self._routing)
        self._dropped = weakref.finalize(
            self._lifetime.token, _drop, self._drivers, self._keepalive, self._waits
        )
        self._dropped.atexit = False

    def _after_fork(self) -> None:
        self._dropped.detach()
        super()._after_fork()

    @overload
    @classmethod
    def local(cls, folder: Folder = None, **options: "Unpack[BytesOptions]") -> "Client[bytes]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[StrCodec]]"
    ) -> "Client[str]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[AnyCodec]]"
    ) -> "Client[Any]": ...
    @overload
    @classmethod
    def local(
        cls, folder: Folder = None, **options: "Unpack[CodecOptions[Codec[T]]]"
    ) -> "Client[T]": ...
    @classmethod
    def local(cls, folder: Folder = None, **options: Any) -> "Client[Any]":
        """Return a client of the local cluster, which :func:`local_endpoints` finds.

        In tests with the fixture ``raft_cluster``, this is the cluster of the current test. The
        options are the same as for :class:`Client`.

        Raises:
            NoLocalCluster: No cluster was found, or it is not running. The message says what to do.
        """
        return local_client(cls, folder, options)

    def __contains__(self, key: Text) -> bool:
        """Return whether a key exists."""
        return self.exists(key)

    def __getitem__(self, key: Text) -> V:
        """Return the value of a key, or raise ``KeyError``."""
        record = self.get_record(key)
        if record is None:
            raise KeyError(key)
        return record.value

    def __setitem__(self, key: Text, value: V | Text) -> None:
        """Write a key that does not expire."""
        self.set(key, value)

    def __delitem__(self, key: Text) -> None:
        """Delete a key, or raise ``KeyError``."""
        if not self.delete(key):
            raise KeyError(key)

    def __iter__(self) -> Iterator[bytes]:
        """Yield all keys, like :meth:`keys`."""
        return self.keys()

    @overload
    def namespace(self, prefix: Text, codec: None = None) -> "Namespace[V]": ...
    @overload
    def namespace(self, prefix: Text, codec: Literal["bytes"]) -> "Namespace[bytes]": ...
    @overload
    def namespace(self, prefix: Text, codec: StrCodec) -> "Namespace[str]": ...
    @overload
    def namespace(self, prefix: Text, codec: AnyCodec) -> "Namespace[Any]": ...
    @overload
    def namespace(self, prefix: Text, codec: Codec[T]) -> "Namespace[T]": ...
    def namespace(
        self, prefix: Text, codec: CodecName | Codec[Any] | None = None
    ) -> "Namespace[Any]":
        """Return a view of the keys with ``prefix``, over the same connections and session.

        Its methods take and return keys without the prefix. By default, it has the same codec.
        """
        return Namespace(self, prefix, codec)

    def count(self, prefix: Text = b"", *, timeout: Seconds | None = None) -> int:
        """Return the number of keys with ``prefix``."""
        return super().count(prefix, timeout=timeout)

    def lock(
        self,
        name: str,
        *,
        timeout: Seconds | None = None,
        delay: Seconds = 0.0,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> Lock:
        """Return the :class:`Lock` with this name, for a ``with`` block.

        ``timeout`` limits the wait for the lock.

        The client renews the lock in the background. If it can't reach the cluster for
        ``session_ttl`` seconds, the lock is lost, so pass ``held.fence`` to your writes.
        """
        return Lock(
            self, name, timeout=timeout, delay=delay, on_risk=on_risk, identifier=identifier
        )

    def queue(
        self, name: str, *, max_attempts: int = 5, retry_delay: Seconds = 0.0
    ) -> WorkQueue[V]:
        """Return the :class:`WorkQueue` with this name."""
        return WorkQueue(self, name, max_attempts=max_attempts, retry_delay=retry_delay)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        from_rev: int | None = None,
        prev: bool = False,
    ) -> Watch[V]:
        """Return an iterator over the changes of a key, or of all keys with ``prefix``.

        The watch starts at revision ``from_rev``, or by default with the first change after this
        call. It continues until it is closed, also after a leader change, and neither skips nor
        repeats events. With ``prev``, each event also has the previous value. A watch has its own
        connections, so it does not block other calls of the client.

        Raises:
            Compacted: The cluster no longer has the history back to ``from_rev``. Read the keys
                again and watch from that revision. The iterator can raise this, too.
        """
        return self._watch(Cursor(self._requests.codec, key, prefix, from_rev=from_rev, prev=prev))

    def _watch(self, cursor: Cursor[V]) -> Watch[V]:
        self._check_usable()
        if cursor.next_rev is None:
            cursor.begin(self._perform(FROM_NOW, None))
        watch = Watch(cursor, self._routing.endpoints, self._routing.key)
        self._watches.add(watch)
        if self._is_closing:  # another thread closed the client and may have missed this watch
            watch.close()
        return watch

    def session(self, *, timeout: Seconds | None = None) -> Session:
        """Return the current session; open one if there is none.

        Raises:
            Unsupported: The client was created with ``exactly_once=False``.
        """
        deadline_ms = self._deadline_ms(timeout)
        self._check_usable()
        require = partial(self._sessions.require, deadline_ms=deadline_ms)
        try:  # in a driver, so that signal handlers can interrupt the wait
            return self._drivers.do(require, deadline_ms)
        except Interrupted:
            raise ValueError(_CLOSED if self._is_closing else _EXITING) from None

    def close(self) -> None:
        """Send queued writes, end the session and close all connections. Doing so twice is safe.

        If another thread is waiting for a call, that call soon fails: with ``OutcomeUnknown`` if it
        is a write that was already sent, otherwise with ``ValueError``. Later calls raise
        ``ValueError``. Watches end. Signal handlers can call this method, too.
        """
        self._notice_fork()
        if self._keepalive.is_inherited:
            return  # it was closed before a fork: the sockets and threads are the parent's
        self._is_closing = True
        for watch in list(self._watches):
            watch.close()
        self._waits.close()
        self._run(self._finish_writes(in_outage=True))
        self._keepalive.close()
        self._drivers.close()
        self._dropped.detach()

    def _perform(self, spec: RequestSpec[T], timeout: Seconds | None) -> T:
        """Send one request and return the result of its method."""
        deadline_ms = self._deadline_ms(timeout)
        self._check_usable()
        if self._write_queue is not None and (keys := self._write_queue.keys_of(spec.fields)):
            self._run(self._write_queue.wait(keys, deadline_ms))
        try:
            reply = self._drivers.send(spec, deadline_ms)
        except Interrupted:
            raise ValueError(_CLOSED if self._is_closing else _EXITING) from None
        return spec.read(reply)

    def _start_cleanup(self, cleanup: Cleanup) -> None:
        self._notice_fork()
        self._drivers.start_cleanup(cleanup)

    def _run(self, steps: Steps[T], timeout: Seconds | None = None) -> T:
        """Perform the steps of a call and return its result."""
        deadline = self._deadline_ms(timeout) / 1_000
        return run_steps(steps, lambda step: self._perform_step(step, deadline))

    def _sleep(self, seconds: float) -> None:
        pause(seconds)

    def _await(self, result: Awaitable[Any]) -> NoReturn:
        if isinstance(result, Coroutine):
            result.close()
        raise TypeError("a Client can't call a coroutine function: use an AsyncClient")

    def _await_change(self, step: Changed) -> object | None:
        self._check_usable()
        return self._waits.wait(step, self._perform)

    def _check_usable(self) -> None:
        refuse_eventlet()
        self._notice_fork()
        if self._is_closing:
            raise ValueError(_CLOSED)


class Namespace(NamespaceBase[V], Client[V]):
    """A view of the keys with a prefix, returned by :meth:`Client.namespace`.

    It has all methods of a client, and can be passed to recipes and near caches. It shares the
    connections, the session and the listeners of its client.
    """

    _client: Client[Any]

    def session(self, *, timeout: Seconds | None = None) -> Session:
        """Return the session of the client; open one if there is none."""
        return self._client.session(timeout=timeout)

    def close(self) -> None:
        """End the watches of this view. The connections stay open, and the view remains usable."""
        self._close_watches()


def _drop(drivers: DriverPool, keepalive: BackgroundTransport, waits: ChangeWaits) -> None:
    """Stop the threads of a garbage-collected client, and warn that it was never closed."""
    if not keepalive.is_inherited:
        keepalive.close(wait=False)
        waits.close(wait=False)
        drivers.drop()
        warn_of_dropped(drivers)
