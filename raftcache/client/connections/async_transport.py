"""Sends the requests of the asyncio client, many calls at a time.

:mod:`.routing` decides which node to ask. All calls of a client share one connection per node.
"""

import asyncio
import contextlib
from collections.abc import Collection

import zmq

from ...errors import OutcomeUnknown
from ..requests import codec, routing
from ..requests.clock import now_ms
from ..requests.codec import Fields
from .async_connection import AsyncConnection, Outcomes
from .descriptors import reason_of
from .zmq_context import ZmqContext

RETIRED_MAX = 8
"""How many connections are kept for late replies. Then the oldest is closed."""

_PAUSE_ID = 0


class AsyncTransport:
    """The connections to all nodes, and the calls that use them."""

    def __init__(self, routing_: routing.Routing) -> None:
        self.routing = routing_
        self._last_id = _PAUSE_ID
        self._connections: dict[str, AsyncConnection] = {}
        self._retired: list[AsyncConnection] = []
        self._context: ZmqContext | None = ZmqContext()

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called, or the connections are those of a parent process."""
        return self._context is None or self._context.is_inherited

    async def perform(self, call: routing.Call, op: str, fields: Fields) -> Fields:
        """Send one call and return its successful reply.

        Raises:
            RequestError: The call failed. The class says whether it may have taken effect.
        """
        loop = asyncio.get_running_loop()
        outcomes: Outcomes = asyncio.Queue()
        sent: dict[int, AsyncConnection] = {}
        has_connected = False
        try:
            call.begin(fields)
            while True:
                self._check_open(call)
                if call.has_trouble and not has_connected:
                    has_connected = True
                    self._connect_to_all(loop, {one.endpoint for one in sent.values()})
                step = call.next_step(now_ms())
                current = _PAUSE_ID
                if isinstance(step, routing.Pause):
                    due = step.until_ms / 1_000
                    loop.call_at(due, outcomes.put_nowait, (_PAUSE_ID, None, {}))
                else:
                    self._last_id = current = self._last_id + 1
                    request = codec.encode_request(
                        op, fields, request_id=current, timeout_ms=step.timeout_ms
                    )
                    try:
                        sent[current] = connection = self._connection(loop, step.endpoint)
                    except zmq.ZMQError as error:
                        call.settle(now_ms(), routing.NotSent(reason_of(error)), step.endpoint)
                        continue
                    connection.submit(call, current, request, step, outcomes)
                request_id = None
                # Earlier requests may still be answered.
                while request_id != current and not call.is_redirected:
                    request_id, outcome, reply = await outcomes.get()
                    if outcome is not None:
                        endpoint = sent[request_id].endpoint
                        if call.settle(now_ms(), outcome, endpoint):
                            return reply
        finally:
            call.end()
            for request_id, connection in sent.items():
                connection.forget(request_id)

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds."""
        await asyncio.sleep(seconds)

    def _check_open(self, call: routing.Call) -> None:
        if self.closed:
            if call.in_doubt:
                raise OutcomeUnknown("this AsyncClient was closed before an answer came")
            raise ValueError("this AsyncClient is closed")

    def close(self) -> None:
        """Close all connections. Calls that are waiting fail."""
        context, self._context = self._context, None
        if context is None:
            return
        for connection in [*self._connections.values(), *self._retired]:
            connection.close()
        self._retired.clear()
        context.end()

    def abandon(self) -> None:
        """Close all connections after their event loop, which has ended all calls."""
        context, self._context = self._context, None
        if context is not None:
            context.end()

    def _connection(self, loop: asyncio.AbstractEventLoop, endpoint: str) -> AsyncConnection:
        connection = self._connections.get(endpoint)
        if connection is None:
            assert self._context is not None, "a closed client sends nothing"
            connection = AsyncConnection(
                loop, self._context, endpoint, self._on_retired, self.routing
            )
            self._connections[endpoint] = connection
        return connection

    def _connect_to_all(self, loop: asyncio.AbstractEventLoop, asked: Collection[str]) -> None:
        """Connect to all other nodes, because any of them may lead next."""
        for endpoint in self.routing.endpoints:
            if endpoint not in asked:
                with contextlib.suppress(zmq.ZMQError):  # reported when the node is asked
                    self._connection(loop, endpoint)

    def _on_retired(self, connection: AsyncConnection) -> None:
        retired = dict.fromkeys([*self._retired, connection])
        self._retired = [one for one in retired if not one.closed]
        if self._connections.get(connection.endpoint) is connection:
            del self._connections[connection.endpoint]
        if len(self._retired) > RETIRED_MAX:
            self._retired.pop(0).close()
