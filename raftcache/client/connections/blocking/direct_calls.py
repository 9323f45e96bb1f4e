"""The fast path of the blocking client: sends a request directly from the caller's thread.

The fast path needs an open connection, and makes one attempt. Nearly every call succeeds with that
attempt. Otherwise the worker thread takes over the call, including the request in flight
(:mod:`.worker`). So only the worker connects, opens sessions and decides what to retry. A
:class:`Driver` has both the connections and the worker.

A signal handler can run between any two instructions of this file. It may raise an exception, use
the client, or close it. Rules of this file:

- Nothing here waits for a lock, or holds one that others wait for.
- A connection belongs to whoever has taken it from the transport. It is put back only after a
  complete reply, so no call receives a part of another's.
- Shared state changes only by single assignments, each of which leaves it consistent.
- A successful call runs no destructor, because Python would ignore a KeyboardInterrupt in it.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.session_manager import Numbered, SessionManager
from raftcache.client.connections.shared.threads import allocate_lock, get_ident
from raftcache.client.connections.shared.transport import DIRECT_WAIT_MS, Work, run_blocking
from raftcache.client.requests import maps, wire_format
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.members import MEMBERS_ID
from raftcache.client.requests.response_times import work_ms
from raftcache.client.requests.routing import Kind, Routing
from raftcache.client.requests.sessions import AllocatedNumbers
from raftcache.client.requests.specs import RequestSpec
from raftcache.errors import OutcomeUnknown, Timeout, Unreachable

from .transport import CLOSED_IN_FLIGHT, BlockingTransport, FirstRequest, Interrupted
from .worker import Worker

T = TypeVar("T")


_READ = Kind.READ
_MUTATION = Kind.MUTATION
_ONCE = Kind.ONCE
"""Faster than the attributes of an enumeration."""


class _Attempt(FirstRequest):
    """A first request, and what must be released if its call is interrupted."""

    numbers: AllocatedNumbers | None = None
    numbered: Numbered | None = None
    owner: dict[None, str] = {}  # noqa: RUF012 - each struct gets its own

    def claim(self, claimant: str) -> bool:
        """Claim the attempt. The worker does so to continue it, and the caller to abandon it.

        Only the first claim succeeds.
        """
        return self.owner.setdefault(None, claimant) == claimant

    def release(self) -> None:
        """Give up the attempt: settle its sequence numbers, and close its connection.

        Unsent data is dropped. After the next ``ack``, the cluster rejects a late copy of the
        write.
        """
        if self.numbers is not None:
            self.numbers.settle()
        if self.connection is not None:
            self.connection.close()


class Driver:
    """Sends the calls of one thread at a time, directly or through its own worker thread.

    The worker may be busy with other work during a direct call. ``callees`` has the ids of the
    threads that are currently inside a call of the client.
    """

    def __init__(
        self,
        routing: Routing,
        sessions: SessionManager,
        callees: set[int],
        on_idle: Callable[[], float | None] = lambda: None,
    ) -> None:
        self.worker = worker = Worker("raftcache-calls", on_idle)
        self.transport = BlockingTransport(routing, lambda: worker.is_wanted)
        self._routing = routing
        self._callees = callees
        self._sessions = sessions
        self._spare_numbers: AllocatedNumbers | None = None
        """Used again for the next write, so that its destructor does not run."""
        self._is_active = False
        """Whether the caller may be using a socket."""
        self._is_closed = False
        self._closing = allocate_lock()

    def send(self, spec: RequestSpec[Any], deadline_ms: float) -> maps.Result | None:
        """Send one request and return its reply, or raise its error.

        Return None if this fast path can't be used now. Nothing was sent in that case.
        """
        if self._is_active:  # a signal handler or a destructor calls in the middle of another call
            return None
        attempt = _Attempt()
        try:
            self._is_active = True  # before the check, because `close` does both in reverse order
            is_done = self.worker.is_free and self._try(attempt, spec, deadline_ms)
            self._is_active = False
            if self._is_closed:
                self.close()
            if is_done or attempt.connection is None:
                return attempt.reply
            by_ms = max(deadline_ms, now_ms() + DIRECT_WAIT_MS)
            return self.worker.do(partial(self._continue, attempt, spec, deadline_ms), by_ms)
        except BaseException as error:
            self._is_active = False
            self._abandon(attempt, spec, error)
            raise

    def run(self, work: Work[T]) -> T:
        """Run a coroutine function with the transport. This is a job of the worker."""
        ident = get_ident()
        self._callees.add(ident)
        try:
            return run_blocking(work(self.transport))
        finally:
            self._callees.discard(ident)

    def stop(self, *, wait: bool = True) -> None:
        """End the current call and the thread, and close the connections."""
        self.worker.stop(self.close, wait=wait)

    def close(self) -> None:
        """Close the connections. A connection in use is closed when its caller has finished.

        This can't wait for the caller, whose signal handler may be waiting for this.
        """
        self._is_closed = True
        if not self._is_active and self._closing.acquire(False):
            self.transport.close()

    def close_unused(self) -> bool:
        """Call :meth:`BlockingTransport.close_unused`. This is safe in any worker thread.

        Return False if another thread is already closing connections.
        """
        if not self._closing.acquire(False):
            return False
        try:
            return self.transport.close_unused()
        finally:
            self._closing.release()
            if self._is_closed:
                self.close()

    def _try(self, attempt: _Attempt, spec: RequestSpec[Any], deadline_ms: float) -> bool:
        """Try the fast path: send the request, and wait briefly. Return whether the call succeeded.

        After False, ``attempt.connection`` is set if the request was sent, and None otherwise.
        """
        routing = self._routing
        kind = spec.kind
        fields = spec.fields
        attempt.sent_ms = now = now_ms()
        endpoint = routing.steady_endpoint(now, any_node=spec.any_node)
        if endpoint is None or spec.pinned is not None or now >= deadline_ms:
            return False
        if kind is not _READ and self._sessions.exactly_once:
            numbered = None if "ops" in fields else self._number(attempt, fields)
            if numbered is None:
                return False
            kind = _ONCE
            fields = numbered.fields
        work = work_ms(fields)
        attempt.id = self.transport.next_id()
        timeout_ms = routing.timeout_ms(kind, endpoint, deadline_ms - now, work)
        request = wire_format.encode_request(
            spec.op, fields, request_id=attempt.id, timeout_ms=timeout_ms
        )
        attempt.connection = connection = self.transport.take(endpoint)
        is_sent = connection is not None and self._send(connection, kind, request, now)
        if is_sent and not self._await_success(attempt, min(deadline_ms, now + DIRECT_WAIT_MS)):
            return False
        if connection is not None:
            attempt.connection = None
            self.transport.put_back(connection, was_used=is_sent)
        if attempt.numbers is not None:
            attempt.numbers.settle()
            self._spare_numbers, attempt.numbers = attempt.numbers, None
        if is_sent:
            taken_ms = now_ms() - now
            routing.nodes.round_trip.record(taken_ms)
            if kind is not _MUTATION:
                routing.response_times.learn(taken_ms - work if taken_ms > work else 0.0)
        return is_sent

    def _number(self, attempt: _Attempt, fields: maps.Operation) -> Numbered | None:
        attempt.numbers = self._spare_numbers or AllocatedNumbers()
        self._spare_numbers = None
        attempt.numbered = self._sessions.try_number(fields, attempt.numbers)
        if attempt.numbered is None:
            self._spare_numbers, attempt.numbers = attempt.numbers, None
        return attempt.numbered

    def _send(self, connection: Connection, kind: Kind, request: bytes, now: float) -> bool:
        """Send the request if the connection is known to work; return whether it was sent.

        For a write that can't be retried, this first checks that the connection has not ended.
        """
        if not connection.has_answered or (kind is _MUTATION and connection.has_ended()):
            return False
        is_named = self._routing.nodes.ask(connection, self._routing.leader, now)
        return is_named and connection.try_send(request)

    def _await_success(self, attempt: _Attempt, by_ms: float) -> bool:
        """Return whether the node replies with a success that changes nothing in the routing."""
        assert attempt.connection is not None, "the request was sent"
        while (frame := attempt.connection.await_frame(by_ms)) is not None:
            reply = wire_format.decode_reply(frame) or {}
            if reply.get("id") == attempt.id:
                attempt.reply = reply
                is_success = reply["ok"] and "reply_dropped" not in reply
                return is_success and wire_format.leader_of(reply) == self._routing.leader
            if reply.get("id") == MEMBERS_ID:
                self._routing.nodes.learn(reply)
            else:
                attempt.strays += 1
        return False

    def _continue(
        self, attempt: _Attempt, spec: RequestSpec[Any], deadline_ms: float
    ) -> maps.Result:
        if not attempt.claim("worker"):
            raise Interrupted
        numbered, attempt.numbered = attempt.numbered, None
        attempt.numbers = None
        return self.run(
            lambda transport: self._sessions.send(transport, spec, deadline_ms, numbered, attempt)
        )

    def _abandon(self, attempt: _Attempt, spec: RequestSpec[Any], error: BaseException) -> None:
        """Clean up after an interrupted call, unless the worker has taken it over.

        Raises:
            IndefiniteError: The request was already sent. This replaces an ``error`` that would
                wrongly tell the caller that nothing was sent.
        """
        is_sent = False
        if attempt.claim("caller"):
            is_sent = attempt.connection is not None
            attempt.release()
        if self._is_closed:
            self.close()
        if is_sent and isinstance(error, Interrupted) and spec.kind is not _READ:
            raise OutcomeUnknown(CLOSED_IN_FLIGHT) from None
        if is_sent and isinstance(error, Unreachable):
            is_write = spec.kind is not _READ
            raise Timeout("no node answered by the deadline", is_write=is_write) from None
