"""The status and the metrics of the cluster, and the probes of the gateway.

The probes are for process managers and load balancers. They need no token, so they give no details.
"""

import asyncio
import importlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from aiohttp.web_response import Response

from ...client import AsyncClient, RequestError
from ...narration.names import natural_key
from ...process.build import running_build
from ..http import responses
from ..http.call import Call
from ..http.responses import HttpError, error_of
from ..settings import NodeAddress

_READY_KEY = b"\0ready"
"""Reading this key needs a leader and a majority. It does not have to exist."""


class StatusRoutes:
    """Reports the status of the cluster; each node has ``seconds`` to answer."""

    def __init__(
        self, client: AsyncClient, cluster: str, nodes: Sequence[NodeAddress], seconds: float
    ) -> None:
        self._client = client
        self._cluster = cluster
        self._nodes = nodes
        self._seconds = seconds
        self.redis_metrics: Callable[[], Mapping[str, int]] = dict
        """Returns what the Redis gateway has counted; nothing if there is none."""

    def use(self, client: AsyncClient, nodes: Sequence[NodeAddress]) -> None:
        """Use this client and these nodes for new requests."""
        self._client, self._nodes = client, nodes

    async def cluster(self, _: Call) -> Response:
        """Return the status of every node, as the node itself reports it."""
        ordered = sorted(self._nodes, key=lambda node: natural_key(node.id))
        nodes = await asyncio.gather(*map(self._node, ordered))
        leaders = [node for node in nodes if node.get("role") == "leader"]
        leader = max(leaders, key=lambda node: node["term"], default=None)
        return responses.document(
            {
                "cluster": self._cluster,
                "leader": leader and leader["id"],
                "term": leader and leader["term"],
                "gateway_build": running_build(),
                "nodes": nodes,
            }
        )

    async def metrics(self, _: Call) -> Response:
        """Return what the nodes have counted, in the text format of Prometheus."""
        statuses = await asyncio.gather(*(self.status_of(node) for node in self._nodes))
        # Loading the library takes 0.1 s, which only users of Prometheus should pay for.
        module = await asyncio.to_thread(importlib.import_module, "raftcache.gateway.api.metrics")
        names = [node.id for node in self._nodes]
        nodes = dict(zip(names, statuses, strict=True))
        body = module.exposition(nodes, is_gateway=True, redis=self.redis_metrics())
        return responses.text(
            body, {"Cache-Control": "no-store", "Content-Type": module.CONTENT_TYPE}
        )

    async def status_of(self, node: NodeAddress) -> Mapping[str, Any] | None:
        """Return what a node reports; None if it does not answer."""
        try:
            return await self._client.status(node.client, timeout=self._seconds)
        except RequestError:
            return None

    async def _node(self, node: NodeAddress) -> Mapping[str, Any]:
        about: dict[str, Any] = {"id": node.id, "client": node.client}
        try:
            status = await self._client.status(node.client, timeout=self._seconds)
        except RequestError as error:
            return about | {"answers": False, "message": error.message}
        self._cluster = self._cluster or str(status.get("cluster", ""))
        shown = ("role", "term", "commit", "applied", "store_rev", "caught_up", "alarms", "build")
        about |= {"answers": True, **{name: status.get(name) for name in shown}}
        if progress := status.get("snapshot_progress"):
            about["snapshot_progress"] = progress
        return about


class ProbeRoutes:
    """Answers probes. ``check_tokens`` raises an error if no client could be admitted."""

    def __init__(
        self, client: AsyncClient, seconds: float, check_tokens: Callable[[], None]
    ) -> None:
        self._client = client
        self._seconds = seconds
        self._check_tokens = check_tokens
        self._read: asyncio.Task[RequestError | None] | None = None

    def use(self, client: AsyncClient) -> None:
        """Use this client for new requests."""
        self._client = client

    async def health(self, _: Call) -> Response:
        """Return 200 if this process works, whatever the state of the cluster."""
        return responses.text(b"ok\n")

    async def ready(self, _: Call) -> Response:
        """Return 200 if a key can be read. Concurrent probes share one read."""
        self._check_tokens()
        if self._read is None or self._read.done():
            self._read = asyncio.create_task(self._try_to_read())
        if error := await asyncio.shield(self._read):
            message = "the cluster does not serve requests: /api/v1/cluster shows its nodes"
            raise HttpError(error_of(error, is_read=True).status, message)
        return responses.text(b"ready\n")

    async def close(self) -> None:
        """End a read that is under way."""
        if self._read is not None:
            self._read.cancel()
            await asyncio.gather(self._read, return_exceptions=True)

    async def _try_to_read(self) -> RequestError | None:
        try:
            await self._client.get_record(_READY_KEY, timeout=self._seconds)
        except RequestError as error:
            return error
        return None
