"""Sends the requests of the asyncio client, many calls at a time.

``routing`` decides which node to ask. All calls of a client share one connection per node.
"""

import asyncio
import itertools
from collections.abc import Callable

import msgspec
import zmq

from raftcache.client.connections.shared.descriptors import reason_of
from raftcache.client.connections.shared.zmq_context import ZmqContext
from raftcache.client.requests import maps, routing, wire_format
from raftcache.client.requests.clock import left_s, now_ms
from raftcache.client.requests.interruptions import (
    raise_if_interruption,
    suppress_unless_interrupted,
)
from raftcache.errors import OutcomeUnknown

from .connection import AsyncConnection, Report

RETIRED_MAX = 8
"""How many connections are kept for late replies. Then each further one replaces the newest,
because on a slow link the oldest get their replies first."""

_PAUSE_ID = 0


class FirstRequest(msgspec.Struct):
    """A request that was sent before its call had a task, and what was reported about it."""

    id: int
    connection: AsyncConnection
    sent_ms: float
    reports: list[Report]

    def adopt(self, call: routing.RoutedCall, report: Callable[[Report], None]) -> int:
        """Hand this request over to ``call``, and return the id of the request.

        ``report`` receives the outcome of the request, at once if it is already known.
        """
        step = call.send_to(self.connection.endpoint, self.sent_ms)
        if self.reports:
            report(self.reports[0])
        else:
            self.connection.expect(self.id, step, report)
        return self.id


class AsyncTransport:
    """The connections to all nodes, and the calls that use them."""

    def __init__(self, routing_: routing.Routing) -> None:
        self.routing = routing_
        self.next_id = itertools.count(_PAUSE_ID + 1).__next__
        self.connections: dict[str | None, AsyncConnection] = {}
        self._retired: list[AsyncConnection] = []
        self._context = ZmqContext()
        self._is_closed = False

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called, or the connections belong to a parent process."""
        return self._is_closed or self._context.is_inherited

    async def perform(
        self,
        call: routing.RoutedCall,
        op: str,
        fields: maps.Operation,
        first: FirstRequest | None = None,
    ) -> maps.Result:
        """Send one call, or continue it after ``first``, and return its successful reply.

        Raises:
            RequestError: The call failed. The class says whether it may have taken effect.
        """
        loop = asyncio.get_running_loop()
        outcomes: asyncio.Queue[Report] = asyncio.Queue()
        sent: dict[int, AsyncConnection] = {} if first is None else {first.id: first.connection}
        try:
            call.begin(fields)
            current = None if first is None else first.adopt(call, outcomes.put_nowait)
            while True:
                # Earlier requests may still be answered.
                while current is not None and not call.is_redirected:
                    request_id, outcome, reply = await outcomes.get()
                    current = None if request_id == current else current
                    if outcome is not None and call.settle(
                        now_ms(), outcome, sent[request_id].endpoint
                    ):
                        return reply
                self._check_open(call)
                for endpoint in call.to_connect_ahead(asked.endpoint for asked in sent.values()):
                    with suppress_unless_interrupted(OSError, zmq.ZMQError):
                        self._connection(loop, endpoint)  # an error is reported when it is asked
                step = call.next_step(now_ms())
                if isinstance(step, routing.Pause):
                    current = _PAUSE_ID
                    loop.call_later(
                        left_s(step.until_ms), outcomes.put_nowait, (_PAUSE_ID, None, maps.Result())
                    )
                else:
                    current = self.next_id()
                    request = wire_format.encode_request(
                        op,
                        call.with_wait(fields, now_ms()),
                        request_id=current,
                        timeout_ms=step.timeout_ms,
                    )
                    try:
                        sent[current] = connection = self._connection(loop, step.endpoint)
                    except (OSError, zmq.ZMQError) as error:
                        raise_if_interruption(error)
                        call.settle(now_ms(), routing.NotSent(reason_of(error)), step.endpoint)
                        current = None
                    else:
                        connection.submit(call, current, request, step, outcomes.put_nowait)
        finally:
            call.end()
            for request_id, connection in sent.items():
                connection.forget(request_id)

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds."""
        await asyncio.sleep(seconds)

    def _check_open(self, call: routing.RoutedCall) -> None:
        if self.closed:
            if call.in_doubt:
                raise OutcomeUnknown("this AsyncClient was closed before an answer came")
            raise ValueError("this AsyncClient is closed")

    def close(self) -> None:
        """Close all connections. Calls that are waiting fail."""
        self._is_closed = True
        for connection in [*self.connections.values(), *self._retired]:
            connection.close()
        self._retired.clear()
        self._context.end()

    def abandon(self) -> None:
        """Close all connections when their event loop is already closed, so no call is running."""
        self._is_closed = True
        self._context.end()

    def _connection(self, loop: asyncio.AbstractEventLoop, endpoint: str) -> AsyncConnection:
        connection = self.connections.get(endpoint)
        if connection is None:
            assert not self._is_closed, "a closed client sends nothing"
            self.connections[endpoint] = connection = AsyncConnection(
                loop,
                self._context,
                endpoint,
                self._on_retired,
                self.routing,
                on_late_reply=self._on_late_reply,
            )
        return connection

    def _on_late_reply(self, connection: AsyncConnection) -> bool:
        """Put a retired connection back into use, because it has delivered a reply after all.

        Return False, and leave it retired, if its replacement has already delivered a reply.
        """
        newer = self.connections.get(connection.endpoint)
        if newer is not None and newer.has_answered:
            return False
        self._retired = [other for other in self._retired if other is not connection]
        if newer is not None:
            newer.give_way()
        self.connections[connection.endpoint] = connection
        return True

    def _on_retired(self, connection: AsyncConnection) -> None:
        retired = dict.fromkeys([*self._retired, connection])
        self._retired = [other for other in retired if not other.closed]
        if self.connections.get(connection.endpoint) is connection:
            del self.connections[connection.endpoint]
        if len(self._retired) > RETIRED_MAX:
            self._retired.pop(-2).close()
