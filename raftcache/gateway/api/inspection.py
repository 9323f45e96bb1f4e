"""Runs the queries of the ``inspect`` command on behalf of the gateway's HTTP routes."""

import asyncio
from typing import Any, TypeVar

from raftcache.client.raw import Pause, ask_node, await_steps
from raftcache.errors import RequestError
from raftcache.gateway.http.responses import result_of
from raftcache.monitoring.inspection.steps import ANSWER_SECONDS, Ask, Collection, Reply

from .context import Context

T = TypeVar("T")


async def collect(context: Context, steps: Collection[T]) -> T:
    """Run the steps of an ``inspect`` topic against the current nodes."""
    nodes = {node.id: node.client for node in context.nodes}

    async def ask(node: str, request: Any) -> Reply | None:
        if node not in nodes:  # It was removed after its status was read.
            return None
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
        names = list(nodes) if step.nodes is None else step.nodes
        replies = await asyncio.gather(*(ask(node, step.request) for node in names))
        return dict(zip(names, replies, strict=True))

    performed: Any = steps
    result: T = await result_of(await_steps(performed, perform), is_read=True)
    return result
