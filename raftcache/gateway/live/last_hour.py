"""Samples health and load all the time, so that a page has the last hour when it is opened.

The sampler polls the status of the nodes. Subscribing to their live events would cost an idle
cluster much more. It only subscribes to the few events of Raft, for the list of elections.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Mapping
from contextlib import closing
from typing import Any, Final

import msgspec

from raftcache.client.raw import EventSubscription
from raftcache.gateway.api.context import Context
from raftcache.monitoring.health.load import LoadMeter
from raftcache.monitoring.health.observations import (
    SILENT,
    UNREACHABLE,
    Observation,
    latest_leader,
    observation_of,
)
from raftcache.monitoring.health.tracker import PROCESS_STATES
from raftcache.monitoring.health.verdict import assess
from raftcache.monitoring.narration.event_times import EventTimes, now_us
from raftcache.monitoring.narration.stream import Narrator, order_of, time_of
from raftcache.status import Status, statuses_of

from .incidents import KEPT_MS, Incidents
from .logs import failure_of
from .processes import ProcessWatch

SAMPLE_SECONDS: Final = 5.0
"""The least time between two samples."""
NODE_SECONDS: Final = 1.0
"""The sampling interval per node.

A large cluster is sampled less often, so it needs no more memory or CPU time.
"""
RECHECK_SECONDS: Final = 0.5
"""The time until the next sample if the leader was just lost. An election is over by then."""
VALID_SAMPLES: Final = 3
"""If this many samples in a row are missing, the page shows a gap."""
EVENTS_MAX: Final = 2_000
"""How many events of each node are read with one sample."""

_log = logging.getLogger("raftcache.gateway")


class LastHour:
    """Records a ``health`` and a ``load`` event every few seconds, and keeps them for an hour."""

    def __init__(self, context: Context, incidents: Incidents) -> None:
        self._incidents = incidents
        self._context = context
        self._is_local = not context.settings.is_remote
        self._meter = LoadMeter()
        self._has_leader = self._has_lost_leader = False
        self._processes = ProcessWatch()
        self._subscription = EventSubscription((b"raft",), context.settings.key)
        self._times = EventTimes()
        self._narrator = Narrator()
        self._events: deque[tuple[float, msgspec.Raw]] = deque()
        """Pairs of time and event.

        Events are stored as JSON, which is compact and which the garbage collector skips.
        """

    @property
    def events(self) -> list[msgspec.Raw]:
        """All recorded events, oldest first."""
        return [event for _, event in self._events]

    @property
    def _interval_seconds(self) -> float:
        return max(SAMPLE_SECONDS, NODE_SECONDS * len(self._context.nodes))

    @property
    def next_seconds(self) -> float:
        """The time until the next sample. The page shows the sampled health for this long."""
        return RECHECK_SECONDS if self._has_lost_leader else self._interval_seconds

    async def record(self) -> None:
        """Take samples until this is cancelled."""
        with closing(self._subscription):
            while True:
                began = time.monotonic()
                self._has_lost_leader = False
                try:
                    await self._sample()
                except Exception:  # noqa: BLE001 - clients are served without it
                    _log.exception("a sample is left out because of an error in the gateway")
                await asyncio.sleep(began + self.next_seconds - time.monotonic())

    async def _sample(self) -> None:
        if nodes := self._context.nodes:
            at_ms, asked_us = time.monotonic() * 1_000, now_us()
            replies = await asyncio.gather(*map(self._context.status_of, nodes))
            by_node = {node.id: reply for node, reply in zip(nodes, replies, strict=True)}
            self.add(at_ms, by_node)
            statuses = statuses_of(by_node)
            await self._incidents.on_sample(statuses)
            if self._context.settings.http:
                self._keep_elections(asked_us, statuses)

    def _keep_elections(self, asked_us: float, statuses: Mapping[str, Status]) -> None:
        """Read the events of Raft since the last sample. Samples alone would miss elections."""
        self._subscription.connect([node.events for node in self._context.nodes if node.events])
        events = list(self._subscription.receive(EVENTS_MAX))
        if not self._is_local:
            for name, status in statuses.items():
                self._times.on_reply(name, asked_us, status)
            events = list(map(self._times.convert, events))
        for event in sorted(events, key=order_of):
            self._incidents.keep(self._narrator.add({**event, "t_ms": time_of(event)}))

    def add(self, at_ms: float, replies: Mapping[str, Mapping[str, Any] | None]) -> None:
        """Add a sample from each node's ``status`` reply, which is None for a silent node."""
        statuses = statuses_of(replies)
        absent = self._states_of_absent(at_ms, list(replies), statuses)
        nodes = [observation_of(name, status) for name, status in statuses.items()]
        nodes += [Observation(name, state) for name, state in absent.items()]
        leader = latest_leader(nodes, is_local=self._is_local)
        health = assess(nodes, leader, is_local=self._is_local)
        self._has_lost_leader = self._has_leader and health.leader is None
        self._has_leader = health.leader is not None
        header = {"t_ms": round(at_ms), "valid_ms": VALID_SAMPLES * self._interval_seconds * 1_000}
        for kind, fields in (("health", health), ("load", self._meter.measure(statuses, health))):
            event = {**header, "kind": kind, **msgspec.to_builtins(fields)}
            self._events.append((at_ms, msgspec.Raw(msgspec.json.encode(event))))
        while self._events[0][0] < at_ms - KEPT_MS:
            self._events.popleft()

    def _states_of_absent(
        self, at_ms: float, names: list[str], statuses: Mapping[str, Status]
    ) -> dict[str, str]:
        """Return why the nodes without a status have not answered, as far as that is known."""
        absent = [name for name in names if name not in statuses]
        if not self._is_local:
            return dict.fromkeys(absent, UNREACHABLE)
        for name, status in statuses.items():
            if status.pid is not None:
                event = {"t_ms": at_ms, "node": name, "kind": "status", "pid": status.pid}
                self._processes.on_event(event)
        self._processes.look(names, lambda: at_ms)
        states = self._processes.states
        found = {name: PROCESS_STATES.get(states[name].state, SILENT) for name in absent}
        for node in self._context.nodes:
            if node.id in found and (failure := failure_of(node, states[node.id].state)):
                found[node.id] = failure
        return found
