"""What the commands about connections and the server can see and change."""

import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

from ....access.roles import Role
from ....settings import Settings
from ...backend import Backend
from ...channels import Channels, Subscriber
from ...links import Link
from ...majority import Majority
from ...nodes import Nodes
from ...replies import Reply
from ..databases import Database
from ..plans import Plan
from ..waits import Blocking
from .statistics import Statistics

Wait: TypeAlias = Callable[[], Awaitable[object]]
"""Fetches what a command needs from the cluster, or raises a ``ReplyError``."""


@dataclass(slots=True)
class Counters:
    """What a gateway has counted since its start."""

    connections: int = 0
    refused_connections: int = 0
    dropped_connections: int = 0
    """Those that were closed because of a limit, or of input that is not Redis' protocol."""
    commands: int = 0
    errors: int = 0


class WaiterState(Protocol):
    """What commands can see and use of the blocking commands of their gateway."""

    roles: dict[Link, Role]

    async def wait(self, link: Link, database: Database, command: Blocking) -> Reply:
        """Execute a blocking command."""

    async def pop_many(self, link: Link, plan: Plan) -> Reply:
        """Execute a pop that does not wait, and may need several requests."""

    def needs_earlier_pops(self, keys: Iterable[bytes]) -> Wait | None:
        """Return what lets waiting pops take their elements before a command on these keys."""


@dataclass(slots=True)
class ServerState:
    """What all connections of a gateway share."""

    settings: Settings
    port: int
    backend: Backend
    majority: Majority
    role_of: Callable[[bytes], Role] | None
    """Returns the role of a token, or raises a ``ReplyError``. None: no token is needed."""
    nodes: Nodes
    statistics: Statistics
    channels: Channels
    waiters: WaiterState
    has_room_for_removals: Callable[[], bool]
    """Tells whether the unread replies with removed data are within their limit."""
    clients: dict[int, "ClientState"] = field(default_factory=dict)
    counters: Counters = field(default_factory=Counters)
    started: float = field(default_factory=time.monotonic)


class SessionState(Protocol):
    """What commands can see and change of the transaction of their connection."""

    database: Database
    in_multi: bool

    def abort(self) -> None:
        """Make the present transaction fail, if there is one."""

    def reset(self) -> None:
        """Return to the state of a new connection."""


@dataclass(slots=True)
class ClientState:
    """The state of one connection."""

    server: ServerState
    id: int
    session: SessionState
    address: tuple[str, int]
    local_address: tuple[str, int]
    link: Link
    subscriber: Subscriber
    protocol: int = 2
    token: bytes = b""
    role: Role = Role.NONE
    has_quit: bool = False
    has_used_data: bool = False
    labels: dict[bytes, bytes] = field(default_factory=dict)
    """``name``, ``lib-name`` and ``lib-ver``."""
    started: float = field(default_factory=time.monotonic)

    def check_token(self) -> None:
        """Find the role that the token has now.

        Raises:
            ReplyError: The tokens cannot be read.
        """
        role_of = self.server.role_of
        before = self.role
        self.role = Role.NONE
        try:
            self.role = Role.WRITE if role_of is None else role_of(self.token)
        finally:
            if self.role < before:
                self.session.abort()  # It may have queued what it may no longer do.
