"""Watches the committed log for unacknowledged pops, and the world for outages."""

from dataclasses import dataclass, field
from typing import Final

from raftcache.operations import HELD_PREFIX
from raftcache.raft.types import Entry

from ..cluster import SimulatedCluster
from ..invariants.model_collections import ModelCollection
from .client_socket import NEVER
from .gateway import GatewayProcess, SimulatedGateway
from .job_clients import name_in
from .redis_client import DEADLINE_US

SAMPLE_US: Final = 100_000
SLOW_US: Final = 1_000_000
"""Replies are slow if a few round trips exceed the time that a stop or a renewal has."""
KEEP_US: Final = 2_000_000
"""How long a gateway waits for the record of a delivered job."""


@dataclass(slots=True, eq=False)
class HeldPop:
    """The time in which the store has kept a popped job."""

    job: str
    process: GatewayProcess = field(repr=False)
    session: int
    begin_us: int
    end_us: float = NEVER
    has_ended_with_session: bool = False


class Observer:
    """Records what gateways can't be trusted to report."""

    def __init__(self, cluster: SimulatedCluster, gateways: list[SimulatedGateway]) -> None:
        self.pops: dict[bytes, HeldPop] = {}
        """All blocking pops that have taken a job, by their keys, oldest first."""
        self._cluster = cluster
        self._gateways = gateways
        self._model = cluster.checks.model
        self._seen_events = 0
        self._proposed = 0
        """The leader's last index at the previous sample."""
        self._outages: dict[SimulatedGateway, list[int]] = {gateway: [] for gateway in gateways}
        """The samples at which each gateway could not get a write confirmed in time."""
        self._delays: dict[SimulatedGateway, list[int]] = {gateway: [] for gateway in gateways}
        """The other samples at which its replies were slow."""
        self._other_observer = cluster.checks.on_committed
        cluster.checks.on_committed = self._on_committed
        self._sample()

    def outage_us(self, process: GatewayProcess, begin_us: float, end_us: float) -> int:
        """Return for how long a gateway was paused or without a working cluster in a period."""
        return SAMPLE_US * sum(begin_us <= at <= end_us for at in self._outages[process.gateway])

    def slow_us(self, process: GatewayProcess, begin_us: float, end_us: float) -> int:
        """Return for how long a gateway got only slow replies in a period, or none."""
        count = sum(begin_us <= at <= end_us for at in self._delays[process.gateway])
        return SAMPLE_US * count + self.outage_us(process, begin_us, end_us)

    def stored(self, key: str) -> list[str]:
        """Return the names of the jobs in a list or hash, or the IDs in a stream."""
        record = self._model.keys.get((self._cluster.profile.prefix_of_jobs + key).encode())
        if record is None or not isinstance(record.value, ModelCollection):
            return []
        return [name_in(member.decode("latin-1")) for member, _ in record.value.elements]

    def _on_committed(self, entry: Entry) -> None:
        self._other_observer(entry)
        now_us = self._cluster.scheduler.now_us
        events, self._seen_events = self._model.events[self._seen_events :], len(self._model.events)
        for _, _, key, value, _ in events:
            if (pop := self.pops.get(key)) is not None and key not in self._model.keys:
                pop.end_us = now_us
                pop.has_ended_with_session = pop.session not in self._model.sessions
            elif pop is None and key.startswith(HELD_PREFIX) and key in self._model.keys:
                assert isinstance(value, ModelCollection), "a pop is kept in a list"
                self._add_pop(key, name_in(value.elements[-1][0].decode()))

    def _add_pop(self, key: bytes, job: str) -> None:
        processes = (process for gateway in self._gateways for process in gateway.processes)
        process = next(each for each in processes if key.startswith((*each.held_key_prefixes,)))
        scheduler, gateway = self._cluster.scheduler, process.gateway
        self.pops[key] = pop = HeldPop(
            job, process, self._model.keys[key].session, scheduler.now_us
        )

        def near_acknowledgement() -> None:
            if pop.end_us == NEVER:
                gateway.on_moment("pop.near_acknowledgement", gateway)

        gateway.on_moment("pop.after_commit", gateway)
        scheduler.after(KEEP_US - 50_000, near_acknowledgement)

    def _sample(self) -> None:
        is_cluster_working = self._is_cluster_working()
        for gateway, samples in self._outages.items():
            routes = (gateway.to_nodes, gateway.from_nodes)
            is_cut_off = any(route.cuts or route.lag_us >= DEADLINE_US for route in routes)
            if is_cut_off or gateway.process.loop.is_paused or not is_cluster_working:
                samples.append(self._cluster.scheduler.now_us)
            elif gateway.from_nodes.lag_us >= SLOW_US:
                self._delays[gateway].append(self._cluster.scheduler.now_us)
        self._cluster.scheduler.after(SAMPLE_US, self._sample)

    def _is_cluster_working(self) -> bool:
        """Return whether a leader with disk space has committed what it had at the last sample."""
        cluster = self._cluster
        if (name := cluster.leader()) is None or (leader := cluster.process(name)).paused:
            return False
        state = leader.server.raft.state
        proposed, self._proposed = self._proposed, state.log.last_index
        has_room = leader.storage is not None and leader.storage.has_room
        return has_room and state.commit_index >= proposed
