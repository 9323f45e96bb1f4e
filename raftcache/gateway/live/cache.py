"""Tells the live page what is inside the cache, with the code of the command ``inspect``."""

import asyncio
from collections.abc import Callable
from typing import Final

from aiohttp.web import StreamResponse

from raftcache.gateway.api.inspection import collect
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.event_streams import Events, StreamEvent
from raftcache.gateway.http.responses import HttpError
from raftcache.gateway.http.urls import checked_prefix
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.steps import Collection, as_json

from .context import LiveContext

PROGRESS_SECONDS: Final = 0.3
"""How often a scan reports its progress."""


async def memory(context: LiveContext, call: RouteCall) -> StreamResponse:
    """Measure the keys with a prefix. The scan ends when the client leaves."""
    prefix = checked_prefix(call.query.prefix)
    return await context.streams.send(call, _scan_events(context, prefix))


async def _scan_events(context: LiveContext, prefix: bytes) -> Events:
    so_far: topics.Memory | None = None

    def on_progress(report: topics.Memory) -> None:
        nonlocal so_far
        so_far = report

    async def measure() -> topics.Memory:
        async with context.scan_turn:
            return await collect(context, topics.memory(prefix, on_progress))

    scan = asyncio.create_task(measure())
    try:
        while not scan.done():
            yield StreamEvent(as_json(so_far or {}), "progress")
            await asyncio.wait([scan], timeout=PROGRESS_SECONDS)
        yield StreamEvent(as_json(scan.result()), "result")
    except HttpError as error:
        yield StreamEvent({"message": error.message}, "error")
    finally:
        scan.cancel()


async def report(
    topic: Callable[[], Collection[object]], context: LiveContext, _: RouteCall
) -> object:
    """Return the report of a topic."""
    return as_json(await collect(context, topic()))
