"""Tells the live page what is inside the cache, with the code of the command ``inspect``."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

from aiohttp.web_response import StreamResponse

from ...inspection import topics
from ...inspection.steps import Collection, as_json, run_async
from ..http.call import Call
from ..http.event_streams import Events, StreamEvent
from ..http.responses import HttpError, result_of
from ..http.urls import checked_prefix
from .context import LiveContext

T = TypeVar("T")

PROGRESS_SECONDS: Final = 0.3
"""How often a scan reports its progress."""


async def memory(context: LiveContext, call: Call) -> StreamResponse:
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
            return await _collect(context, topics.memory(prefix, on_progress))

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


async def report(topic: Callable[[], Collection[object]], context: LiveContext, _: Call) -> object:
    """Return the report of a topic."""
    return as_json(await _collect(context, topic()))


async def _collect(context: LiveContext, steps: Collection[T]) -> T:
    nodes = {node.id: node.client for node in context.nodes}
    return await result_of(run_async(steps, context.client, nodes), is_read=True)
