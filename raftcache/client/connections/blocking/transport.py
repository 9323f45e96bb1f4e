"""Sends the requests of the blocking client, one call at a time, with one connection per node.

``routing`` decides which node to ask. If a node does not reply in time, its connection stays
open until the call ends, because the reply may still arrive. Then the connection is closed, and
unsent data is dropped.

Another thread may send a first request meanwhile (:mod:`.direct_calls`). So whoever uses a
connection takes it out of the idle connections first.
"""

import contextlib
import itertools
import math
from collections.abc import Callable, Iterable

import msgspec
import zmq

from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.descriptors import are_plenty, reason_of
from raftcache.client.connections.shared.threads import sleep
from raftcache.client.connections.shared.zmq_context import ZmqContext
from raftcache.client.requests import maps, routing, specs, wire_format
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.members import MEMBERS_ID
from raftcache.errors import OutcomeUnknown, RaftCacheError

CHECK_MS = 200
"""How often a waiting call checks whether it was cancelled. Smaller: more wakeups."""
IDLE_MS = 10_000
"""A connection that was not used for this long can be closed. Smaller: more handshakes."""
RESTART_MS = 500
"""A node that has crashed needs at least about this long to start and to lead again."""
_STATUS_DOUBLINGS_MAX = 2
"""The wait for a node's cluster id begins at the first timeout of routing, and is doubled whenever
all nodes were silent. A late reply still counts."""
_STATUS_ID = 0
CLOSED_IN_FLIGHT = "the client was closed before an answer came"


class Interrupted(RaftCacheError):  # noqa: N818 - an event, and nobody's error
    """The call was cancelled, or the client was closed."""


class FirstRequest(msgspec.Struct):
    """The first request of a call, which the caller has sent itself."""

    id: int = 0
    sent_ms: float = 0
    connection: Connection | None = None
    reply: maps.Result | None = None
    strays: int = 0


class BlockingTransport:
    """Sends calls one after the other, in one thread.

    It raises Interrupted if ``is_wanted`` returns false, which it checks regularly.
    """

    def __init__(self, routing_: routing.Routing, is_wanted: Callable[[], bool]) -> None:
        self.routing = routing_
        self.last_endpoint = ""
        """The node whose reply was processed last."""
        self.foreign: set[str] = set()
        """The endpoints whose nodes have reported another id than ``routing.cluster_id``."""
        self._silent_checks = 0
        """How many requests for the cluster id in a row were not answered in time."""
        self._is_wanted = is_wanted
        self.next_id = itertools.count(1).__next__
        self._connections: dict[str, Connection] = {}
        """The idle connections. The most recently used connection is last."""
        self._unanswered: dict[int | str, Connection] = {}
        """The connections of unanswered requests of the current call, by request id. They are
        closed at its end, so that nothing is sent or answered late."""
        self._strays = 0
        """How many unrelated frames have arrived during the current step."""
        self._context = ZmqContext()

    async def perform(
        self,
        call: routing.RoutedCall,
        op: str,
        fields: maps.Operation,
        first: FirstRequest | None = None,
    ) -> maps.Result:
        """Do the same as :meth:`send`, for the coroutines that both clients share."""
        return self.send(call, op, fields, first)

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds; then raise Interrupted if the call was cancelled."""
        sleep(seconds)
        self.check_cancelled()

    def send(
        self,
        call: routing.RoutedCall,
        op: str,
        fields: maps.Operation,
        first: FirstRequest | None = None,
    ) -> maps.Result:
        """Send one call, or continue it after ``first``, and return its successful reply.

        Raises:
            RequestError: The call failed. The class says whether it may have taken effect.
            Interrupted: The call was cancelled.
        """
        try:
            call.begin(fields)
            reply = None if first is None else self._resume(call, first)
            while reply is None:
                self.check_cancelled()
                asked = (connection.endpoint for connection in self._unanswered.values())
                self.connect_ahead(node for node in call.to_connect_ahead(asked) if are_plenty())
                step = call.next_step(now_ms())
                self._strays = 0
                if isinstance(step, routing.Pause):
                    reply = self._listen(call, step.until_ms)
                else:
                    reply = self._ask(call, step, op, fields)
        except Interrupted:
            if call.kind is not routing.Kind.READ and (call.in_doubt or self._unanswered):
                raise OutcomeUnknown(CLOSED_IN_FLIGHT) from None
            raise
        finally:
            call.end()
            for connection in self._unanswered.values():
                connection.close()
            self._unanswered.clear()
        return reply

    def connect_ahead(self, endpoints: Iterable[str]) -> list[Connection]:
        """Begin to connect to these nodes, and return the connections, which stay idle."""
        connections = []
        for endpoint in endpoints:
            with contextlib.suppress(OSError, zmq.ZMQError):  # reported when the node is asked
                connections.append(self._connection(endpoint))
                self.put_back(connections[-1])
        return connections

    def take(self, endpoint: str) -> Connection | None:
        """Return the idle connection to a node, if there is one. Nobody else uses it then."""
        return self._connections.pop(endpoint, None)

    def put_back(self, connection: Connection, *, was_used: bool = True) -> None:
        """Keep an idle connection for later calls, but at most one per node."""
        if was_used:
            connection.used_ms = now_ms()
        if self._connections.setdefault(connection.endpoint, connection) is not connection:
            connection.close()

    def close_unused(self) -> bool:
        """Close the connections that have been idle for ``IDLE_MS``, except the last one used.

        Return whether that last connection has been idle for so long too, or there is none. Any
        thread can call this, but not during :meth:`close`.
        """
        idle = list(self._connections.copy().values())
        since_ms = now_ms() - IDLE_MS
        self._close_idle(old.endpoint for old in idle[:-1] if old.used_ms <= since_ms)
        return not idle or idle[-1].used_ms <= since_ms

    def _close_idle(self, endpoints: Iterable[str]) -> None:
        for endpoint in endpoints:
            if (connection := self.take(endpoint)) is not None:
                connection.close()

    def _make_room(self, endpoint: str) -> None:
        """If file descriptors are scarce, close all connections but one before opening another.

        The connection with the oldest unanswered request stays open, so that a slow node can still
        complete the call.
        """
        idle = list(self._connections.copy())
        if endpoint in idle or len(idle) + len(self._unanswered) <= 1 or are_plenty():
            return
        self._close_idle(idle if self._unanswered else idle[:-1])
        while len(self._unanswered) > 1:
            self._unanswered.popitem()[1].close()

    def close(self) -> None:
        """Close all connections, in the thread that sends calls or after that thread has ended."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()
        self._context.end()

    def _cancel_fd(self) -> int | None:
        """Return a file descriptor that ends every wait at once when it becomes readable."""
        return None

    def _resume(self, call: routing.RoutedCall, first: FirstRequest) -> maps.Result | None:
        """Handle a request that is already sent. Return the reply if it completes the call."""
        connection = first.connection
        assert connection is not None, "it was sent"
        step = call.send_to(connection.endpoint, first.sent_ms)
        self._unanswered[first.id] = connection
        self._strays = first.strays
        if first.reply is None:
            return self._listen(call, step.answer_by_ms, connection)
        return first.reply if self._settle(call, first.id, specs.outcome_of(first.reply)) else None

    def _ask(
        self, call: routing.RoutedCall, step: routing.Send, op: str, fields: maps.Operation
    ) -> maps.Result | None:
        """Send one request. Return the reply if it completes the call."""
        request_id = fields.get("id", self.next_id())  # in `member_replace`, the name of the member
        request = wire_format.encode_request(
            op, fields, request_id=request_id, timeout_ms=step.timeout_ms
        )
        endpoint = step.endpoint
        answer_by_ms = step.answer_by_ms
        if self._close_if_ended(endpoint) and call.may_skip(endpoint):
            call.settle(now_ms(), routing.NotSent("connection lost", is_pending=True), endpoint)
            return None
        self._make_room(endpoint)
        try:
            connection = self._connection(endpoint)
        except (OSError, zmq.ZMQError) as error:
            call.settle(now_ms(), routing.NotSent(reason_of(error)), endpoint)
            return None
        try:
            if self.routing.cluster_id not in (None, connection.cluster_id):
                wait_ms = _left_ms(answer_by_ms)
                reply = self._check_cluster_id(call, connection, step)
                if reply is not None or connection.cluster_id != self.routing.cluster_id:
                    return reply
                answer_by_ms = now_ms() + wait_ms
            if not self._try_send(call, connection, request):
                reply = self._await_connection(call, connection, step.connect_by_ms)
                if reply is not None:
                    return reply
                if call.is_redirected or not self._try_send(call, connection, request):
                    self._settle_not_sent(call, connection)
                    return None
            self._unanswered[request_id] = connection
        finally:
            if connection not in self._unanswered.values() and not connection.is_closed:
                self.put_back(connection)
        return self._listen(call, answer_by_ms, connection)

    def _check_cluster_id(
        self, call: routing.RoutedCall, connection: Connection, step: routing.Send
    ) -> maps.Result | None:
        """Check that a node belongs to the expected cluster, before the call's request is sent.

        If the node reports another cluster id or none, the outcome of the step is ``NotSent``.

        Returns:
            The reply to an earlier request, if it has completed the call meanwhile.
        """
        request = wire_format.encode_request(
            "status", {}, request_id=_STATUS_ID, timeout_ms=step.timeout_ms
        )
        if not connection.send(request, _left_ms(step.connect_by_ms)):
            self._settle_not_sent(call, connection)
            return None
        rounds = min(self._silent_checks // len(self.routing.endpoints), _STATUS_DOUBLINGS_MAX)
        by_ms = min(now_ms() + self.routing.options.silence_ms * 2**rounds, call.deadline_ms)
        outcome = None
        while outcome is None and (left_ms := _left_ms(by_ms)) > 0:
            self._wait(left_ms, connection, zmq.POLLIN)
            if (reply := self._take_replies(call)) is not None:
                return reply
            outcome, status = self._take_reply(connection, _STATUS_ID)
        self._silent_checks = self._silent_checks + 1 if outcome is None else 0
        if isinstance(outcome, routing.OkReply):
            connection.cluster_id = status.get("cluster_id")
            if connection.cluster_id == self.routing.cluster_id:
                return None
            self.foreign.add(connection.endpoint)
        if outcome is not None:
            connection.close()
        not_sent = routing.NotSent("it did not report the id of the cluster", outcome is None)
        call.settle(now_ms(), not_sent, connection.endpoint)
        return None

    def _try_send(self, call: routing.RoutedCall, connection: Connection, request: bytes) -> bool:
        return call.ask_for_members(connection, now_ms()) and connection.try_send(request)

    def _await_connection(
        self, call: routing.RoutedCall, connection: Connection, by_ms: float
    ) -> maps.Result | None:
        """Wait until a connection is ready. An earlier request may be answered meanwhile."""
        while (left_ms := _left_ms(by_ms)) > 0:
            pause_ms = connection.resolve() or CHECK_MS
            if connection.has_ended() or self._wait(min(left_ms, pause_ms), connection):
                reply = self._take_replies(call)
                if reply is not None or call.is_redirected:
                    return reply
                if connection.has_ended() or connection.has_work(sending=True):
                    break
            self.check_cancelled()
        return None

    def _settle_not_sent(self, call: routing.RoutedCall, connection: Connection) -> None:
        """Report that a connection is not ready. If it may still succeed, it is kept."""
        endpoint = connection.endpoint
        reason = connection.delay()
        has_ended = connection.has_ended()
        if has_ended or connection.is_overdue():
            reason = connection.failure() if has_ended else reason
            connection.close()
        call.settle(now_ms(), routing.NotSent(reason, not has_ended), endpoint)

    def _listen(
        self, call: routing.RoutedCall, by_ms: float, current: Connection | None = None
    ) -> maps.Result | None:
        """Wait until ``by_ms`` for a reply to any request of this call.

        Return the reply that completes the call, or None if the call must take its next step.
        ``current`` is the connection of this step's request, or None during a pause.
        """
        while True:
            left_ms = _left_ms(by_ms)
            if self._wait(min(left_ms, CHECK_MS)):
                reply = self._take_replies(call)
                if reply is not None or call.is_redirected:
                    return reply
                if current is not None and current not in self._unanswered.values():
                    return None
            if left_ms <= 0:
                break
            self.check_cancelled()
        if current is not None:
            call.settle(now_ms(), routing.NoAnswer(self._strays), current.endpoint)
        return None

    def _take_replies(self, call: routing.RoutedCall) -> maps.Result | None:
        """Return the reply that completes the call, if any."""
        for request_id, connection in list(self._unanswered.items()):
            outcome, reply = self._take_reply(connection, request_id)
            if outcome is not None and self._settle(call, request_id, outcome):
                return reply
        return None

    def _take_reply(
        self, connection: Connection, request_id: int | str
    ) -> tuple[routing.Outcome | None, maps.Result]:
        """Return the outcome of a request, if known, and its reply."""
        # Check this first: frames that arrived before the end of the connection must still be read.
        ended = connection.has_ended()
        while (frame := connection.receive()) is not None:
            reply = wire_format.decode_reply(frame) or {}
            if reply.get("id") == request_id:
                return specs.outcome_of(reply), reply
            if reply.get("id") == MEMBERS_ID:
                self.routing.nodes.learn(reply)
            elif reply.get("id") != _STATUS_ID:  # a slow node is asked for its id repeatedly
                self._strays += 1
        return (routing.ConnectionLost() if ended else None), {}

    def _settle(
        self, call: routing.RoutedCall, request_id: int | str, outcome: routing.Outcome
    ) -> bool:
        """Process a reply or the end of a connection; return whether the call is complete."""
        connection = self._unanswered.pop(request_id)
        self.last_endpoint = connection.endpoint
        connection.has_answered = not isinstance(outcome, routing.ConnectionLost)
        if connection.has_answered and not connection.has_ended():
            # After a late reply, a newer connection may be idle that is not even ready.
            self._close_idle([connection.endpoint])
            self.put_back(connection)
        else:
            connection.close()
        return call.settle(now_ms(), outcome, connection.endpoint)

    def _close_if_ended(self, endpoint: str) -> bool:
        """Close the idle connection to a node if it has ended.

        Return whether it has ended so recently that the node can't have restarted yet.
        """
        connection = self.take(endpoint)
        if connection is None:
            return False
        if not connection.has_ended():
            self.put_back(connection)
            return False
        if self.routing.key is not None:
            connection.failure()  # After a failed handshake, the next one uses another key.
        connection.close()
        return now_ms() - connection.used_ms < RESTART_MS

    def _connection(self, endpoint: str) -> Connection:
        """Take the connection to a node, or open one."""
        self._close_if_ended(endpoint)
        connection = self.take(endpoint)
        if connection is None:
            context = self._context.started()
            connection = Connection(context, endpoint, self._cancel_fd(), self.routing.key)
        return connection

    def _wait(
        self, left_ms: float, connecting: Connection | None = None, event: int = zmq.POLLOUT
    ) -> bool:
        """Wait until a reply may have arrived, or a new connection may have the ``event``.

        Returns:
            Whether one of them may have happened.
        """
        if connecting is None and not self._unanswered:
            sleep(left_ms / 1_000)
            return False
        poller = zmq.Poller()
        if connecting is not None:
            connecting.listen_with(poller, event)
        for connection in self._unanswered.values():
            connection.listen_with(poller)
        return bool(poller.poll(math.ceil(left_ms)))

    def check_cancelled(self) -> None:
        """Raise Interrupted if nobody waits for the current call any more."""
        if not self._is_wanted():
            raise Interrupted


def _left_ms(until_ms: float) -> float:
    return max(0.0, until_ms - now_ms())
