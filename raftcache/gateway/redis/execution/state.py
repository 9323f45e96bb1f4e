"""The state of a gateway, and the state of each of its connections."""

import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from raftcache.gateway.access.roles import Role
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.nodes import Nodes
from raftcache.gateway.redis.backend.sentinel_monitor import SentinelMonitor
from raftcache.gateway.redis.backend.shared_cursors import SharedCursors
from raftcache.gateway.redis.backend.statistics import Statistics
from raftcache.gateway.redis.blocking.waiters import Waiters
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.links import Link
from raftcache.gateway.redis.monitoring.command_stats import CommandStats
from raftcache.gateway.redis.monitoring.meter import Meter
from raftcache.gateway.redis.monitoring.slow_log import SlowLog
from raftcache.gateway.redis.pubsub.channels import Channels, Subscriber
from raftcache.gateway.redis.pubsub.flags import NotificationFlags
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.gateway.redis.scripts.commands import Scripts
from raftcache.gateway.settings import Settings

from .running_memory import RunningMemory
from .session import Session

Waiting: TypeAlias = Coroutine[Any, Any, Reply]
"""A command's coroutine. It runs after the connection's earlier commands, before later commands."""


@dataclass(slots=True)
class Counters:
    """What a gateway has counted since its start."""

    connections: int = 0
    refused_connections: int = 0
    dropped_connections: int = 0
    """The connections that were closed because of a limit or a protocol error."""
    commands: int = 0
    split_transactions: int = 0


@dataclass(slots=True)
class GatewayState:
    """What all connections of a gateway share."""

    settings: Settings
    port: int
    backend: Backend
    sentinel: SentinelMonitor
    role_of: Callable[[bytes], Role] | None
    """Returns the role of a token, or raises ``ReplyError``. It is None if no token is needed."""
    nodes: Nodes
    statistics: Statistics
    channels: Channels
    waiters: Waiters
    scripts: Scripts
    cursors: SharedCursors
    first_database: Database
    can_protect_reply: Callable[[], bool]
    """Tells whether the unread replies with removed data are within their limit."""
    command_stats: CommandStats
    slow_log: SlowLog = field(default_factory=SlowLog)
    clients: dict[int, "ClientState"] = field(default_factory=dict)
    running_memory: RunningMemory = field(default_factory=RunningMemory)
    counters: Counters = field(default_factory=Counters)
    started: float = field(default_factory=time.monotonic)


@dataclass(slots=True)
class ClientState:
    """The state of one connection."""

    gateway: GatewayState
    id: int
    session: Session
    address: tuple[str, int]
    local_address: tuple[str, int]
    link: Link
    subscriber: Subscriber
    context: CommandContext
    """The context of the running command. The pipeline sets it when the command starts."""
    arrival_ms: int = 0
    """The Unix time since which the connection has had commands that have not begun."""
    protocol: int = 2
    token: bytes = b""
    role: Role = Role.NONE
    has_quit: bool = False
    has_used_data: bool = False
    labels: dict[bytes, bytes] = field(default_factory=dict)
    """``name``, ``lib-name`` and ``lib-ver``."""
    notification_flags: NotificationFlags = field(default_factory=NotificationFlags)
    """The flags that its last ``CONFIG`` has read or written."""
    started: float = field(default_factory=time.monotonic)
    meter: Meter = field(init=False)

    def __post_init__(self) -> None:
        """Begin to measure the commands."""
        gateway = self.gateway
        address = address_text(self.address)
        self.meter = Meter(gateway.command_stats, gateway.slow_log, address, self.labels)

    def require_admin(self, name: str) -> None:
        """Refuse a command unless the client has the role admin, or the gateway has no tokens."""
        if self.gateway.role_of is not None and self.role < Role.ADMIN:
            raise ReplyError(
                f"NOPERM this user has no permissions to run the '{name}' command: it needs a"
                " token with the role admin"
            )

    def check_token(self) -> None:
        """Find the role that the token has now.

        Raises:
            ReplyError: The tokens cannot be read.
        """
        role_of = self.gateway.role_of
        before = self.role
        self.role = Role.NONE
        try:
            self.role = Role.WRITE if role_of is None else role_of(self.token)
        finally:
            if self.role < before:
                self.session.abort()  # The new role may not allow the queued commands.


def address_text(address: tuple[str, int]) -> str:
    """Return an address as ``CLIENT LIST`` shows it."""
    return "{}:{}".format(*address)
