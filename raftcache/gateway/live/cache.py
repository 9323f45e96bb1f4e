"""Tells the live page what is inside the cache, with the code of the command ``inspect``."""

import asyncio
from collections.abc import Callable
from typing import Any, Final, TypeVar

from aiohttp.web import StreamResponse

from ...client.raw import Pause, ask_node, await_steps
from ...errors import RequestError
from ...monitoring.inspection import topics
from ...monitoring.inspection.steps import ANSWER_SECONDS, Ask, Collection, Reply, as_json
from ..http.call import RouteCall
from ..http.event_streams import Events, StreamEvent
from ..http.responses import HttpError, result_of
from ..http.urls import checked_prefix
from .context import LiveContext

T = TypeVar("T")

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


async def report(
    topic: Callable[[], Collection[object]], context: LiveContext, _: RouteCall
) -> object:
    """Return the report of a topic."""
    return as_json(await _collect(context, topic()))


async def _collect(context: LiveContext, steps: Collection[T]) -> T:
    """Perform the steps of a topic with the present nodes."""
    nodes = {node.id: node.client for node in context.nodes}

    async def ask(node: str, request: dict[str, Any]) -> Reply | None:
        try:
            return await ask_node(
                context.client, nodes[node], request["op"], request, ANSWER_SECONDS
            )
        except RequestError as error:
            refusal = {"ok": False, "error": error.code, "message": error.message}
            return None if error.node is None else refusal

    async def perform(step: Ask | Pause) -> object:
        if isinstance(step, Pause):
            await asyncio.sleep(step.seconds)
            return None
        names = [*nodes] if step.nodes is None else step.nodes
        replies = await asyncio.gather(*(ask(node, step.request) for node in names))
        return dict(zip(names, replies, strict=True))

    performed: Any = steps
    result: T = await result_of(await_steps(performed, perform), is_read=True)
    return result
