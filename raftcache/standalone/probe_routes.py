"""What the HTTP port of a node tells."""

import asyncio
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from aiohttp.web import Response

from raftcache.client import AsyncClient, RequestError
from raftcache.gateway.access.roles import Role
from raftcache.gateway.api.prometheus import CONTENT_TYPE, exposition
from raftcache.gateway.api.routes import Route
from raftcache.gateway.http import responses
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError
from raftcache.status import Status

ANSWER_SECONDS: Final = 1.0
"""How long the node may take to tell its status."""
FRESH_SECONDS: Final = 0.2
"""How long a status is reused, so that many requests cost the node as much as a few."""


class NodeStatus:
    """The status of the node, from its admin socket."""

    def __init__(self, endpoint: str) -> None:
        self._client = AsyncClient(endpoint, exactly_once=False, key="")
        self._endpoint = endpoint
        self._asked = 0.0
        self._reply: asyncio.Task[Status] | None = None

    async def read(self) -> Status:
        """Return the status. Concurrent requests share one reply.

        Raises:
            HttpError: The node does not answer.
        """
        now = time.monotonic()
        if self._reply is None or (self._reply.done() and now >= self._asked + FRESH_SECONDS):
            self._asked = now
            self._reply = asyncio.create_task(self._ask())
        return await asyncio.shield(self._reply)

    async def close(self) -> None:
        """Close the connection to the node."""
        if self._reply is not None:
            self._reply.cancel()
            await asyncio.gather(self._reply, return_exceptions=True)
        await self._client.close()

    async def _ask(self) -> Status:
        try:
            return Status.of(await self._client.status(self._endpoint, timeout=ANSWER_SECONDS))
        except RequestError as error:
            raise _unavailable("the node does not answer") from error


class Probes:
    """The handlers of all routes."""

    def __init__(self, node: NodeStatus, is_alive: Callable[[], bool]) -> None:
        self._node = node
        self._is_alive = is_alive
        self._shown: tuple[Status, bytes] | None = None
        """The last metrics, with the status that they show."""

    async def live(self, _: RouteCall) -> Response:
        """Return 200 while the loop of the node makes progress."""
        if not self._is_alive():
            raise _unavailable("the loop of the node makes no progress")
        return responses.text(b"ok\n")

    async def ready(self, _: RouteCall) -> Response:
        """Return 200 if the node has joined, has caught up and knows a leader."""
        if obstacle := reason_not_ready(await self._node.read()):
            raise _unavailable(obstacle)
        return responses.text(b"ready\n")

    async def metrics(self, _: RouteCall) -> Response:
        """Return what the node has counted, with the names of the gateway's metrics."""
        status = await self._node.read()
        if self._shown is None or self._shown[0] is not status:
            self._shown = status, exposition({status.node: status})
        return responses.content(self._shown[1], CONTENT_TYPE)


ROUTES: Final = tuple(
    Route("GET", path, handler, summary, role=Role.NONE)
    for path, handler, summary in (
        ("/livez", Probes.live, "Tell whether the node works; it needs no leader for that"),
        ("/readyz", Probes.ready, "Tell whether the node takes part in the cluster"),
        ("/metrics", Probes.metrics, "Show the metrics of this node for Prometheus"),
    )
)
"""Their context is an instance of :class:`Probes`."""


def reason_not_ready(status: Status) -> str:
    """Return why a node with this status is not ready; empty if it is."""
    if status.role == "joining":
        return "the node has not joined the cluster yet"
    if status.role == "removed":
        return "the node was removed from the cluster"
    if status.leader is None:
        return "the node knows no leader"
    if not status.caught_up:
        return "the node has not caught up with the cluster yet"
    # Whoever restarts one node after the other counts a ready node for the majority.
    return "the node does not vote yet" if status.joins else ""


def _unavailable(message: str) -> HttpError:
    return HttpError(HTTPStatus.SERVICE_UNAVAILABLE, message)
