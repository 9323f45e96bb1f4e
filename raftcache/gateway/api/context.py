"""What the handlers of all routes share: the settings, the present nodes and their client."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from raftcache.client import AsyncClient, RequestError
from raftcache.gateway.access.guard import Guard
from raftcache.gateway.http.event_streams import EventStreams
from raftcache.gateway.settings import NodeAddress, Settings
from raftcache.metrics import CommandCounts

from .cluster_command import ClusterCommand


class Context:
    """The first argument of every handler."""

    def __init__(self, settings: Settings, guard: Guard, client: AsyncClient) -> None:
        self.settings = settings
        self.guard = guard
        self.client = client
        """The client is replaced when the nodes change. Each request takes at most
        ``timeout_ms``."""
        self.nodes: Sequence[NodeAddress] = settings.nodes
        self.cluster = settings.cluster
        """The name of the cluster; empty until a node has told it, if the settings do not."""
        self.streams = EventStreams(settings.streams)
        self.command = ClusterCommand(settings.node_routes.command)
        self.redis_metrics: Callable[[], Mapping[str, int]] = dict
        self.redis_commands: Callable[[], Sequence[CommandCounts]] = list
        """Returns what the Redis gateway has counted; nothing if there is none."""
        self.is_stopping = False
        self.ready_read: asyncio.Task[RequestError | None] | None = None
        """The last read of ``/readyz``."""
        self.reply_ms = 0
        """How long a healthy cluster may need for a reply, if its nodes are far apart."""

    @property
    def ready_read_seconds(self) -> float:
        """The time limit for the read of ``/readyz``."""
        return max(self.settings.ready_seconds, self.reply_ms / 1_000)

    def reconfigure(self, settings: Settings) -> None:
        """Use these settings for the next requests."""
        self.settings = settings
        self.guard.node_routes = settings.node_routes
        self.command.command = settings.node_routes.command

    async def status_of(self, node: NodeAddress) -> Mapping[str, Any] | None:
        """Return what a node reports; None if it does not answer."""
        try:
            return await self.client.status(node.client, timeout=self.settings.ready_seconds)
        except RequestError:
            return None
