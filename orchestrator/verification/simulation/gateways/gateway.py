"""A gateway's host, and the processes that run the shipped Redis server on it, one at a time."""

import asyncio
import math
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any, Final

from raftcache.client import AsyncClient
from raftcache.common.system.local_users import EVERYBODY, LocalUsers
from raftcache.gateway.redis.server import RedisServer
from raftcache.gateway.settings import NodeAddress, Settings

from ..cluster import SimulatedCluster
from .event_loop import SimulatedLoop
from .tcp import Route

RESTART_US: Final = (10_000, 1_000_000)
"""How long a supervisor takes to start the next process."""
_LISTENER: Final[Any] = SimpleNamespace(getsockname=lambda: ("127.0.0.1", 7479))


class SimulatedGateway:
    """A host with a supervisor. ``on_moment`` is called at the moments that ``aims`` lists."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        name: str,
        on_moment: Callable[[str, "SimulatedGateway"], None],
    ) -> None:
        self.cluster = cluster
        self.name = name
        self.on_moment = on_moment
        self.to_nodes, self.from_nodes = Route(), Route()
        self.restarts = True
        self.processes: list[GatewayProcess] = []
        """All processes so far, also those that have ended."""
        self.start()

    @property
    def process(self) -> "GatewayProcess":
        """The newest process."""
        return self.processes[-1]

    def start(self) -> None:
        """Start the next process, unless the run is ending."""
        if self.restarts:
            self.processes.append(GatewayProcess(self))


class GatewayProcess:
    """One process, and what can be seen of it from outside. Times are in microseconds."""

    def __init__(self, gateway: SimulatedGateway) -> None:
        self.gateway = gateway
        self.cluster = cluster = gateway.cluster
        self._random = Random(f"{cluster.seed}/{gateway.name}/{len(gateway.processes)}")
        self.loop = SimulatedLoop(cluster.scheduler, self._random)
        self.stop_us = math.inf
        """When it got SIGTERM."""
        self.closing_us = math.inf
        """When its drain ended, and it stopped listening."""
        self.ended_us = math.inf
        self.was_killed = False
        self.pauses: list[tuple[int, int]] = []
        """The begin and the end of each pause."""
        self.breaks_us: list[int] = []
        """When connections to the nodes were broken."""
        self.held_key_prefixes: set[bytes] = set()
        """The prefixes under which its requests have named unacknowledged pops."""
        self._stop_signal = asyncio.Event()
        self._note("has started")
        self.loop.start(self._serve())

    @property
    def is_serving(self) -> bool:
        """Whether it listens, and is neither paused nor stopping."""
        return self.loop.accept is not None and not self.loop.is_paused and self.stop_us == math.inf

    def stop(self) -> None:
        """Send SIGTERM."""
        self._note("is told to stop")
        self.stop_us = min(self.stop_us, self.cluster.scheduler.now_us)
        self.loop.notify(self._stop_signal.set)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.was_killed = True
        self._exit()

    def pause(self, duration_us: int) -> None:
        """Send SIGSTOP, and SIGCONT after this time."""
        self._note(f"is paused for {duration_us} us")
        scheduler = self.cluster.scheduler
        self.loop.is_paused = True
        self.pauses.append((scheduler.now_us, scheduler.now_us + duration_us))
        scheduler.after(duration_us, self.loop.resume)

    def awake_at(self, time_us: float) -> float:
        """Return the first moment from this time on at which the process is not paused."""
        for begin_us, end_us in self.pauses:
            if begin_us <= time_us < end_us:
                time_us = end_us
        return time_us

    async def _serve(self) -> None:
        """Do what ``raftcache.gateway.main`` does for the Redis port."""
        members = [host.member for host in self.cluster.hosts.values()]
        settings = Settings(
            format=1,
            cluster="simulated",
            host="127.0.0.1",
            port=None,
            nodes=[NodeAddress(member.node_id, member.client_endpoint) for member in members],
            never_evict=list(self.cluster.profile.limits().never_evict),
        )
        endpoints = [node.client for node in settings.nodes]
        client = AsyncClient(endpoints, timeout=settings.timeout_ms / 1_000)
        server = RedisServer(settings, _LISTENER, client, None)
        await server.start(None, backlog=0, users=LocalUsers([EVERYBODY]))
        await self._stop_signal.wait()
        self.gateway.on_moment("stop.in_drain", self.gateway)
        await server.drain()
        self._note("has drained")
        self.closing_us = self.cluster.scheduler.now_us
        self.gateway.on_moment("stop.after_drain", self.gateway)
        await server.close()
        self._exit()

    def _exit(self) -> None:
        """End the process. The kernel closes its sockets."""
        self._note("is killed" if self.was_killed else "has stopped")
        self.ended_us = self.cluster.scheduler.now_us
        self.loop.is_alive = False
        self.loop.accept = None
        for socket in filter(None, self.loop.sockets):
            socket.close()
        self.cluster.scheduler.after(self._random.randint(*RESTART_US), self.gateway.start)

    def _note(self, what: str) -> None:
        self.cluster.note(f"{self.gateway.name} {what}")
