"""Tells every node how many workers wait for each key at this gateway.

The nodes add up the reports of all gateways in their memory. Nothing is written to the log.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from ....common.job_systems.queues import limit_report
from ....operations import WaitingCount
from .nodes import Nodes

PAUSE_SECONDS: Final = 1.0


async def report_workers(nodes: Nodes, count: Callable[[], Iterable[WaitingCount]]) -> None:
    """Send a report after each pause while workers wait, and an empty report afterwards.

    Compatibility with 0.3.0: its nodes refuse the reports, which has no other effect.
    """
    had_workers = False
    while True:
        await asyncio.sleep(PAUSE_SECONDS)
        waiting = limit_report(count())
        if waiting or had_workers:
            fields = {"instance": nodes.gateway_id, "waiting": waiting}
            for endpoint in nodes.endpoints:
                nodes.backend.start(nodes.ask_one(endpoint, "redis_workers", fields))
        had_workers = bool(waiting)
