"""Tells the live page what is inside the cache, with the code of the command ``inspect``."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final, TypeVar

from aiohttp.web_response import Response, StreamResponse

from ... import inspection
from ...client import AsyncClient
from ..access.roles import Role
from ..api.routes import Content, Route
from ..http import responses
from ..http.call import Call
from ..http.event_streams import Events, EventStreams, StreamEvent
from ..http.responses import HttpError, result_of
from ..http.urls import checked_prefix
from ..settings import NodeAddress
from .folders import FolderQuery

T = TypeVar("T")

PROGRESS_SECONDS: Final = 0.3
"""How often a scan reports its progress."""


class CacheRoutes:
    """Handles the requests of the tab Cache with the present ``client``."""

    def __init__(
        self, client: Callable[[], AsyncClient], nodes: Sequence[NodeAddress], streams: EventStreams
    ) -> None:
        self._client = client
        self._nodes = nodes
        self._streams = streams
        self._turn = asyncio.Lock()
        """Many pages together load the cluster with one scan at a time."""

    def use(self, nodes: Sequence[NodeAddress]) -> None:
        """Ask these nodes from now on."""
        self._nodes = nodes

    def routes(self) -> list[Route]:
        """Return the routes."""
        progress = "Events `progress`, and then `result` or `error`."
        memory = Route(
            "GET",
            "/api/v1/browser/memory",
            self.memory,
            "Cache tab of the live page: measure the memory by prefix",
            role=Role.READ,
            query=FolderQuery,
            responses={HTTPStatus.OK: Content(progress, ("text/event-stream",))},
        )
        others = [
            Route(
                "GET",
                f"/api/v1/browser/{topic.__name__}",
                partial(self._report, topic),
                f"Cache tab of the live page: {summary}",
                role=Role.READ,
                responses={HTTPStatus.OK: Content(f"As `inspect {topic.__name__} --json`.")},
            )
            for topic, summary in (
                (inspection.hot, "sample the most used keys"),
                (inspection.slow, "list slow requests"),
                (inspection.queues, "count the jobs of all queues"),
            )
        ]
        return [memory, *others]

    async def memory(self, call: Call) -> StreamResponse:
        """Measure the keys with a prefix. The scan ends when the client leaves."""
        return await self._streams.send(call, self._scan_events(checked_prefix(call.query.prefix)))

    async def _scan_events(self, prefix: bytes) -> Events:
        so_far: inspection.Memory | None = None

        def on_progress(report: inspection.Memory) -> None:
            nonlocal so_far
            so_far = report

        async def measure() -> inspection.Memory:
            async with self._turn:
                return await self._collect(inspection.memory(prefix, on_progress))

        scan = asyncio.create_task(measure())
        try:
            while not scan.done():
                yield StreamEvent(inspection.as_json(so_far or {}), "progress")
                await asyncio.wait([scan], timeout=PROGRESS_SECONDS)
            yield StreamEvent(inspection.as_json(scan.result()), "result")
        except HttpError as error:
            yield StreamEvent({"message": error.message}, "error")
        finally:
            scan.cancel()

    async def _report(
        self, topic: Callable[[], inspection.Collection[object]], _: Call
    ) -> Response:
        return responses.document(inspection.as_json(await self._collect(topic())))

    async def _collect(self, steps: inspection.Collection[T]) -> T:
        nodes = {node.id: node.client for node in self._nodes}
        return await result_of(inspection.run_async(steps, self._client(), nodes), is_read=True)
