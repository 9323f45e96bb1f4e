"""Queries every node for the state that is not replicated: its status, scripts and cursors."""

import asyncio
import math
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftcache.client import AsyncClient, raw
from raftcache.client.raw import Kind, NodeRequest, Result, ask_node
from raftcache.common.formats.redis_state import RedisState
from raftcache.errors import Forbidden, RequestError, Unreachable
from raftcache.gateway.redis.commands.job_databases import JobDatabases
from raftcache.gateway.redis.resp.replies import ReplyError, unavailable
from raftcache.gateway.settings import NodeAddress, Settings
from raftcache.limits import GATEWAY_MESSAGE_BYTES_MAX

from .backend import Backend
from .batches import PARTIAL_REFUSALS
from .context import CommandContext

GRACE_SECONDS: Final = 0.4
"""After the first reply, a node that stays silent for this long is no longer awaited."""
SKIP_SECONDS: Final = 1.0
"""How long a node is skipped after a connection failure, unless it is needed for a majority."""
RETRY_SECONDS: Final = 0.1
_ENVELOPE_BYTES: Final = 512


@dataclass(slots=True)
class _Broadcast:
    """A request for several nodes, and their replies so far."""

    op: str
    fields: NodeRequest
    deadline: float
    replies_wanted: float
    replies: dict[str, Result] = field(default_factory=dict)
    """The replies by node, because several endpoints may lead to the same node."""
    has_answer: bool = False
    """Whether a node has replied, or has refused the request."""

    def add(self, reply: Result | RequestError) -> None:
        if isinstance(reply, dict):
            self.replies[reply["node"]] = reply
        elif isinstance(reply, Forbidden):
            raise ReplyError(f"ERR the credential of the gateway is refused ({reply})")
        self.has_answer |= isinstance(reply, (dict, *PARTIAL_REFUSALS))


class Nodes:
    """Sends a request to every node, and tolerates nodes that fail.

    This class has a separate client, because a partitioned node could give the main client a wrong
    leader. It also queries the seeds, which may be the only addresses that the gateway can reach.
    """

    def __init__(self, backend: Backend, settings: Settings) -> None:
        self.backend = backend
        self.gateway_id = secrets.token_hex(8)
        """Identifies this run of the gateway."""
        self.state = RedisState()
        """The gateway's own copy of the scripts and cursors."""
        self.job_databases = JobDatabases(settings.never_evict)
        self._seeds = settings.seeds
        self.use(settings.nodes)
        self._client = AsyncClient(self.endpoints, exactly_once=False, key=settings.key)
        self._silent_since: dict[str, float] = {}
        self._failed_until: dict[str, float] = {}

    def use(self, nodes: Sequence[NodeAddress]) -> None:
        """Ask these nodes from now on."""
        self.count = len(nodes)
        self.majority = self.count // 2 + 1
        self.endpoints = list(dict.fromkeys([*(node.client for node in nodes), *self._seeds]))
        self.job_databases.keep_only(self.endpoints)

    async def close(self) -> None:
        """Close the connections."""
        await self._client.close()

    @property
    def message_bytes(self) -> int:
        """The maximum payload of a report to a node, or of an update for other gateways."""
        return min(self.backend.request_bytes, GATEWAY_MESSAGE_BYTES_MAX) - _ENVELOPE_BYTES

    async def ask_leader(self, op: str, fields: NodeRequest, wait_ms: int | None = None) -> Result:
        """Send a request in the gateway's name, to the leader if it is known; return the reply.

        Raises:
            RequestError: The request has failed.
        """
        fields = {**fields, "gateway": self.gateway_id}
        if wait_ms is None:
            return await raw.request(self._client, op, fields, Kind.READ, self.backend.seconds)
        seconds = self.backend.seconds + wait_ms / 1_000
        return await raw.long_poll(self._client, op, fields, wait_ms, seconds)

    async def ask(
        self, op: str, fields: NodeRequest, context: CommandContext, *, of_all: bool = False
    ) -> list[Result]:
        """Return the replies of a majority, or of all nodes if ``of_all`` is set.

        There are fewer replies if some nodes do not answer.

        Raises:
            ReplyError: No node has answered, or the role of the gateway is too low.
        """

        async def attempt() -> list[Result]:
            replies = await self.try_to_ask(op, fields, of_all=of_all)
            if replies is None:
                self.backend.quorum.report_unanswered()
                raise unavailable("no node answered in time: try again later")
            return replies

        return await self.backend.quorum.retry(attempt, context)

    async def try_to_ask(
        self, op: str, fields: NodeRequest, *, of_all: bool = False, is_urgent: bool = False
    ) -> list[Result] | None:
        """Like :meth:`ask`, but return None on a timeout. ``is_urgent`` shortens the timeout."""
        now = time.monotonic()
        deadline = now + (GRACE_SECONDS if is_urgent else self.backend.seconds)
        request = _Broadcast(op, fields, deadline, math.inf if of_all else self.majority)
        failed = [name for name in self.endpoints if self._failed_until.get(name, 0) > now]
        await self._collect(request, [name for name in self.endpoints if name not in failed])
        if len(request.replies) < self.majority:  # A skipped node may be back.
            await self._collect(request, failed)
        while not request.has_answer and time.monotonic() + RETRY_SECONDS < deadline:
            await asyncio.sleep(RETRY_SECONDS)
            await self._collect(request, self.endpoints)
        return list(request.replies.values()) if request.has_answer else None

    async def _collect(self, request: _Broadcast, endpoints: list[str]) -> None:
        """Ask these endpoints once, and wait until the request has enough replies."""
        now = time.monotonic()
        waiting = {
            self.backend.start(self.ask_one(endpoint, request.op, request.fields)): (
                self._silent_since.setdefault(endpoint, now) + GRACE_SECONDS
            )
            for endpoint in endpoints
        }
        while waiting and len(request.replies) < request.replies_wanted:
            end = max(waiting.values()) if request.has_answer else request.deadline
            left = end - time.monotonic()
            done, _ = await asyncio.wait(waiting, timeout=left, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                break
            for task in done:
                del waiting[task]
                request.add(task.result())

    async def ask_one(self, endpoint: str, op: str, fields: NodeRequest) -> Result | RequestError:
        """Return the reply of one node, or the error. A failed connection is not tried again."""
        reply: Result | RequestError
        try:
            reply = await ask_node(
                self._client, endpoint, op, fields, self.backend.seconds, reconnects=False
            )
        except (Forbidden, *PARTIAL_REFUSALS) as refusal:
            reply = refusal
        except RequestError as error:
            if isinstance(error, Unreachable):
                self._failed_until[endpoint] = time.monotonic() + SKIP_SECONDS
            return error
        self._failed_until.pop(endpoint, None)
        self._silent_since.pop(endpoint, None)
        return reply


class SharedRefresh:
    """Lets concurrent callers share one call of ``refresh``."""

    def __init__(self, refresh: Callable[[], Awaitable[object]]) -> None:
        self._refresh = refresh
        self._turn = asyncio.Lock()
        self._callers = 0
        self._started = -math.inf

    async def wait(self, age_seconds: float = 0) -> None:
        """Refresh, unless the last refresh began at most ``age_seconds`` ago.

        Concurrent callers return in the order in which they called.
        """
        oldest = time.monotonic() - age_seconds
        if self._started > oldest and not self._callers:
            return
        self._callers += 1
        try:
            async with self._turn:
                if self._started <= oldest:
                    started = time.monotonic()
                    await self._refresh()
                    self._started = started
        finally:
            self._callers -= 1
