"""Sends the batches of the write queue in a session of its own, and notices outages."""

import math
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Final

import msgspec

from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.session_manager import NO_CHANGE
from raftcache.client.connections.shared.transport import run_blocking
from raftcache.client.requests import maps
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.routing import RoutedCall, Routing
from raftcache.client.requests.specs import PROBE
from raftcache.client.requests.wire_format import error_of
from raftcache.errors import NO_ANSWER, DefiniteError, RequestError

from .session import BlockingSessionManager
from .transport import BlockingTransport

_BYTES_PER_MS: Final = 5_000
"""The transfer rate that is assumed when extending the deadline of a large request."""
_LAG_MS: Final = 200
"""If a timeout is noticed this late, the program was busy or suspended. That is no outage yet."""


class _Transport(BlockingTransport):
    """A transport that remembers the nodes to which it could not connect."""

    refused: frozenset[str] = frozenset()

    def _settle_not_sent(self, call: RoutedCall, connection: Connection) -> None:
        if connection.has_ended():
            self.refused |= {connection.endpoint}
        super()._settle_not_sent(call, connection)

    def _try_send(self, call: RoutedCall, connection: Connection, request: bytes) -> bool:
        if is_sent := super()._try_send(call, connection, request):
            self.refused -= {connection.endpoint}
        return is_sent


class WriteSender:
    """The write queue's connections. Only the queue's thread sends; any thread may read state."""

    def __init__(self, known: Routing, ttl_ms: int, *, exactly_once: bool) -> None:
        routing = Routing(known.endpoints, leader=known.leader, key=known.key)
        self._transport = _Transport(routing, lambda: True)
        self._sessions = BlockingSessionManager(
            list(known.endpoints), known.key, [], ttl_ms, exactly_once=exactly_once
        )
        self._round_trip = routing.nodes.round_trip
        self._sessions.keepalive.routing.nodes.round_trip = self._round_trip
        self._is_probing = False
        self._timeouts = 0
        """How many requests in a row got no answer."""
        self._sessions.keepalive.worker.wake()  # Python 3.12.0 to 3.12.2 start no thread at exit.
        self.is_unanswered = False
        """Whether the last request got no answer in time, although the program was running."""
        self.deadline_ms = -math.inf
        """The deadline of the current or most recent request."""

    @property
    def is_outage(self) -> bool:
        """Whether the last request got no answer, or no node accepts a connection."""
        refused = self._transport.refused
        nodes = self._transport.routing.nodes
        return self.is_unanswered or (
            bool(refused) and refused.issuperset((*nodes, *nodes.learned))
        )

    def send(
        self, ops: Sequence[maps.Operation], timeout_ms: float, *, in_last_session: bool = False
    ) -> list[RequestError | None]:
        """Send a batch, and return each operation's error or None. An empty batch is a probe.

        ``timeout_ms`` is extended on a slow link. With ``in_last_session``, the batch uses the same
        session as the previous batch. Its reply then proves that no earlier batch can take effect
        any more.

        Raises:
            RequestError: The whole batch has failed.
        """
        try:
            return self._send(ops, timeout_ms, in_last_session=in_last_session)
        except NO_ANSWER as error:
            if self.is_unanswered or not isinstance(error, DefiniteError):
                raise
        return self._send(ops, timeout_ms, in_last_session=in_last_session)

    def _send(
        self, ops: Sequence[maps.Operation], timeout_ms: float, *, in_last_session: bool
    ) -> list[RequestError | None]:
        spec = msgspec.structs.replace(NO_CHANGE, fields={"ops": ops}) if ops else NO_CHANGE
        size = sum([len(op.get("value", "")) for op in ops])
        numbered = self._sessions.number_in_last(spec.fields) if in_last_session else None
        try:
            if self.deadline_ms == -math.inf and self._round_trip.last_ms is None:
                self._probe_first(timeout_ms)
            if numbered is None and self._sessions.exactly_once:
                self._set_deadline(timeout_ms)
                run_blocking(self._sessions.await_session(self._transport, self.deadline_ms))
            self._set_deadline(timeout_ms + size / _BYTES_PER_MS)
            reply = run_blocking(
                self._sessions.send(self._transport, spec, self.deadline_ms, numbered)
            )
        except RequestError as error:
            self._timeouts = self._timeouts + 1 if isinstance(error, NO_ANSWER) else 0
            tolerated = 1 if now_ms() >= self.deadline_ms + _LAG_MS else 0
            self.is_unanswered = self._timeouts > tolerated
            if self.is_unanswered and not self._is_probing:  # the link may have become slow
                self._is_probing = True
                self._sessions.keepalive.worker.wake(self._probe_in_background)
            raise
        self._timeouts = 0
        self.is_unanswered = False
        return [None if result["ok"] else error_of(result) for result in reply["results"]]

    def _set_deadline(self, limit_ms: float) -> None:
        self.deadline_ms = now_ms() + self._round_trip.extend(limit_ms)

    def _probe_first(self, timeout_ms: float) -> None:
        """Measure the round trip, on which the timeout of a batch depends.

        Raises:
            RequestError: No node has answered, and the time of the batch is over, too.
        """
        began_ms = now_ms()
        self.deadline_ms = began_ms + self._round_trip.probe_s * 1_000
        try:
            run_blocking(self._sessions.send(self._transport, PROBE, self.deadline_ms))
        except RequestError:
            if now_ms() >= began_ms + timeout_ms:
                raise

    def _probe_in_background(self) -> None:
        """Measure the round trip again, in the thread of the session."""
        deadline_ms = now_ms() + self._round_trip.probe_s * 1_000
        try:
            with suppress(RequestError):
                run_blocking(self._sessions.send(self._sessions.keepalive, PROBE, deadline_ms))
        finally:
            self._is_probing = False

    def close(self) -> None:
        """End the session and close the connections."""
        with closing(self._transport), closing(self._sessions.keepalive):
            run_blocking(self._sessions.close(self._transport))
