"""Tells every node how many workers each queue has at this gateway.

The nodes add up the reports of all gateways in their memory. Nothing is written to the log.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from raftcache.client.raw import NodeRequest
from raftcache.errors import Unsupported
from raftcache.job_systems.queues import limit_report
from raftcache.operations import ConnectedCount, WaitingCount

from .nodes import Nodes

PAUSE_SECONDS: Final = 1.0


async def report_workers(nodes: Nodes, count: Callable[[], Iterable[WaitingCount]]) -> None:
    """Send a report after each pause. An empty report says that no worker is connected.

    Compatibility with 0.3.0: its nodes refuse the reports, which has no other effect.
    """
    while True:
        await asyncio.sleep(PAUSE_SECONDS)
        waiting = limit_report(count())
        connected = nodes.backend.job_writes.connected.count()
        for endpoint in nodes.endpoints:
            nodes.backend.start(_send(nodes, endpoint, waiting, connected))


async def _send(
    nodes: Nodes, endpoint: str, waiting: list[WaitingCount], connected: list[ConnectedCount] | None
) -> None:
    fields: NodeRequest = {"instance": nodes.gateway_id, "waiting": waiting}
    if connected is not None:
        reply = await nodes.ask_one(endpoint, "redis_workers", {**fields, "connected": connected})
        if not isinstance(reply, Unsupported):  # Compatibility with 0.5.0: it lacks `connected`.
            return
    await nodes.ask_one(endpoint, "redis_workers", fields)
