"""Collects what the nodes publish, in frames for the live page.

It receives only while somebody follows the frames, and for :data:`LINGER_SECONDS` after that, so
that a page that connects again misses nothing.
"""

import asyncio
import logging
import os
import time
from collections import deque
from collections.abc import AsyncGenerator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from raftcache.client.raw import EventSubscription
from raftcache.common.build import running_build
from raftcache.common.process.environment import RUN_ID_VARIABLE, read_variable
from raftcache.common.text.program import PROGRAM
from raftcache.gateway.api.context import Context
from raftcache.gateway.settings import NodeAddress, Settings
from raftcache.monitoring.health.tracker import SILENT_MS, HealthTracker
from raftcache.monitoring.narration.event_times import EventTimes, now_us
from raftcache.monitoring.narration.stream import Narrator, order_of, time_of
from raftcache.settings import SLOW_MOTION_FILE
from raftcache.status import Status

from .incidents import Incidents
from .logs import LogFollower, failure_of, log_paths
from .play import shown_play
from .processes import UNKNOWN, ProcessChange, ProcessState, ProcessWatch, process_state

TOPICS = (b"raft", b"live")
FRAME_SECONDS = 0.1
"""The time between two frames. Writing every event by itself would cost much more."""
HOLD_MS = 50.0
"""Delay of events, so that earlier events of other nodes can be sorted before them."""
REMOTE_HOLD_MS = 250.0
"""The same for nodes on other hosts."""
FIRST_HOLD_MS = 3_000.0
"""The same for nodes that have not answered a request yet."""
LATE_MS = 1_000.0
"""A node that runs and publishes nothing delays events at most this long."""
ASK_SECONDS = 1.0
"""How often to ask nodes that publish nothing, and to compare the clocks of other hosts."""
FIRST_REQUESTS = 5
"""How often to do that with a new node. The first request also connects."""
MEMBERS_MS = 1_000
"""How often a frame lists all nodes with the states of their processes."""
LINGER_SECONDS = 30.0
HISTORY_BYTES = 8 * 1024 * 1024
EVENTS_PER_FRAME_MAX = 2_000

_TEXTS = {
    "running": "{} runs",
    "paused": "{} is paused: its process gets no CPU time",
    "stopped": "{} was stopped",
    "killed": "{} was killed",
    "ended": "{} was killed, or has crashed",
}
"""The sentences about the states of processes."""

_log = logging.getLogger("raftcache.gateway")
_encode = msgspec.json.Encoder(enc_hook=str).encode

CPU_SECONDS_MIN: Final = 0.5
"""The shortest interval over which the use of the processor is measured."""


class _OwnProcess:
    """Measures the gateway, without its Lua processes, for its row on the live page."""

    def __init__(self) -> None:
        self._started = self._measured = time.monotonic()
        self._cpu_seconds = time.process_time()
        self._cpu_percent: float | None = None

    def describe(self, settings: Settings) -> dict[str, Any]:
        """Return the field ``gateway`` of the event ``members``."""
        now = time.monotonic()
        if (elapsed := now - self._measured) >= CPU_SECONDS_MIN:
            before, self._cpu_seconds = self._cpu_seconds, time.process_time()
            self._cpu_percent = round(100 * (self._cpu_seconds - before) / elapsed, 1)
            self._measured = now
        scheme = ("redis" if settings.redis else "http") + ("s" if settings.tls else "")
        address = settings.redis or settings.http
        return {
            "address": address and f"{scheme}://{address.host}:{address.port}",
            "start_command": None if settings.is_remote else f"{PROGRAM} up",
            "build": running_build(),
            "uptime_ms": round((now - self._started) * 1_000),
            "memory_bytes": process_state(os.getpid()).memory_bytes,
            "cpu_percent": self._cpu_percent,
        }


class Frame(NamedTuple):
    """Events as a JSON array, and a number that rises with each frame, also after a restart."""

    number: int
    data: bytes


class _History:
    """The last frames."""

    def __init__(self) -> None:
        self._frames: deque[Frame] = deque()
        self._bytes = 0
        self._last = 0

    def add(self, data: bytes) -> None:
        # Frames are at least FRAME_SECONDS apart, so this clock never catches up with the numbers.
        number = max(self._last + 1, int(time.time() / FRAME_SECONDS))
        self._last = number
        self._frames.append(Frame(number, data))
        self._bytes += len(data)
        while self._bytes > HISTORY_BYTES:
            self._bytes -= len(self._frames.popleft().data)

    def after(self, number: int) -> list[Frame]:
        """Return the frames after the given frame, oldest first."""
        newest = takewhile(lambda frame: frame.number > number, reversed(self._frames))
        return list(newest)[::-1]


class LiveEvents:
    """The events of all nodes of a cluster. It asks them for what events do not tell."""

    def __init__(self, context: Context, incidents: Incidents) -> None:
        self._collector = _Collector(context, incidents)
        self._history = _History()
        self._news = asyncio.Condition()
        self._followers = 0
        self._is_closed = False
        self._task: asyncio.Task[None] | None = None

    async def frames(self, after: int = 0) -> AsyncGenerator[Frame, None]:
        """Yield all frames after this number, beginning with the frames of the last minutes.

        Who reads too slowly misses frames.
        """
        self._followers += 1
        try:
            if self._task is None:
                self._task = asyncio.create_task(self._collect())
            while not self._is_closed:
                for frame in self._history.after(after):
                    after = frame.number
                    yield frame
                async with self._news:
                    await self._news.wait()
        finally:
            self._followers -= 1

    async def close(self) -> None:
        """Stop receiving, and end all streams."""
        self._is_closed = True
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        async with self._news:
            self._news.notify_all()

    async def _collect(self) -> None:
        """Make frames until nobody has followed them for a while."""
        collector = self._collector
        collector.connect()
        asking = asyncio.create_task(collector.ask_nodes())
        try:
            last_needed = time.monotonic()
            while self._followers or time.monotonic() < last_needed + LINGER_SECONDS:
                if self._followers:
                    last_needed = time.monotonic()
                await asyncio.sleep(FRAME_SECONDS)
                collector.connect()
                try:
                    events = collector.take(time.monotonic() * 1_000)
                except Exception:  # noqa: BLE001 - the page shows what comes after it
                    _log.exception("events are left out because of an error in the gateway")
                    continue
                if events:
                    self._history.add(_encode(events))
                    async with self._news:
                        self._news.notify_all()
        finally:
            asking.cancel()
            collector.disconnect()
            self._task = None


class _Collector:
    """Receives the events, and completes them. What it knows stays while it is disconnected."""

    def __init__(self, context: Context, incidents: Incidents) -> None:
        self._incidents = incidents
        self._own_process = _OwnProcess()
        self._context = context
        self._cluster = context.settings.cluster
        self._times = EventTimes() if context.settings.is_remote else None
        """None: the nodes run on this host, so their times are comparable."""
        self._nodes: Sequence[NodeAddress] = ()
        self._subscription = EventSubscription(TOPICS, context.settings.key)
        self._logs: list[LogFollower] = []
        self._narrator = Narrator()
        self._tracker = HealthTracker(is_local=self._times is None)
        self._state_ms: dict[str, float] = {}
        """When the last state of each node has arrived."""
        self._held: list[dict[str, Any]] = []
        self._heard: dict[str, dict[str, Any]] = {}
        """The last event of each node."""
        self._processes = ProcessWatch()
        self._changes: list[ProcessChange] = []
        """The process changes whose time is not known yet."""
        self._shown: dict[str, ProcessState] = {}
        self._members_ms = 0.0
        self._play: dict[str, Any] | None = None

    def connect(self) -> None:
        """Receive from the present nodes."""
        nodes = self._context.nodes
        self._subscription.connect([node.events for node in nodes if node.events])
        if nodes != self._nodes:
            self._nodes = nodes
            known = {log.node: log for log in self._logs}
            self._logs = [
                known.get(name) or LogFollower(name, str(path))
                for name, path in log_paths(nodes).items()
            ]
            self._members_ms = 0.0

    def disconnect(self) -> None:
        """Close the connections. Nothing is received until :meth:`connect`."""
        self._subscription.close()
        # Nodes are not silent, and have no load, just because nobody has listened.
        self._held = []
        self._tracker = HealthTracker(is_local=self._times is None)

    async def ask_nodes(self) -> None:
        """Ask again and again: clocks diverge, and not every node publishes its state."""
        while True:
            await asyncio.gather(*map(self._ask_node, self._context.nodes))
            await self._incidents.read_logs()
            await asyncio.sleep(ASK_SECONDS)

    async def _ask_node(self, node: NodeAddress) -> None:
        times = self._times
        if times is None and not self._is_quiet(node.id):
            return
        for _ in range(1 if times is None or times.knows(node.id) else FIRST_REQUESTS):
            asked_us = now_us()
            reply = await self._context.status_of(node)
            if reply is None:
                return
            status = Status.of(reply)
            # Use the reply of a node, unless its events tell the same.
            if self._is_quiet(node.id) and status.node == node.id:
                self._tracker.on_reply(node.id, reply, time.monotonic() * 1_000)
            if times is not None:
                times.on_reply(node.id, asked_us, status)

    def _is_quiet(self, node: str) -> bool:
        """Return whether a node may run, but publishes no state: it may be asking to join."""
        may_run = self._times is not None or self._shown.get(node, UNKNOWN).state == "running"
        return may_run and time.monotonic() * 1_000 > self._state_ms.get(node, 0.0) + LATE_MS

    def take(self, now_ms: float) -> list[dict[str, Any]]:
        """Return the events that are due, in order."""
        for event in self._subscription.receive(EVENTS_PER_FRAME_MAX):
            if isinstance(event.get("t_ms"), int | float):
                self._held.append(event)
                self._note(event, now_ms)
        self._held += [event for log in self._logs for event in log.new_events()]
        if (play := shown_play()) != self._play:
            self._play = play
            self._members_ms = 0.0
        until_ms = self._add_process_changes(now_ms, self._complete_until(now_ms))
        if not self._changes and now_ms >= self._members_ms + MEMBERS_MS:
            self._held.append(self._members(now_ms, now_ms))
        due = sorted(self._take_due(now_ms, until_ms), key=order_of)
        told = [one for raw in due for one in (*self._narrator.add(raw), *self._tracker.add(raw))]
        self._incidents.keep(told)
        return told

    def _take_due(self, now_ms: float, until_ms: float) -> list[dict[str, Any]]:
        """Remove the events that are old enough; return them with the times of this host."""
        held = self._held
        times = self._times
        self._held = []  # An event that causes an error must not cause it again.
        due = []
        for event in held:
            if times is None or "node" not in event:
                shown = {**event, "t_ms": time_of(event)}
                hold_ms = 0.0
            else:
                shown = times.convert(event)
                # Until a request has told more, a time is known only by the arrival of the event.
                hold_ms = 0.0 if times.knows(str(event.get("node"))) else FIRST_HOLD_MS
            if shown["t_ms"] <= min(now_ms - hold_ms, until_ms):
                due.append(shown)
            else:
                self._held.append(event)
        return due

    def _complete_until(self, now_ms: float) -> float:
        """Return up to which time the events of all running nodes have arrived.

        Each node publishes its state ten times per second, in order with its other events.
        """
        states = self._processes.states
        heard = [
            time_of(event if self._times is None else self._times.convert(event))
            for node, event in self._heard.items()
            if states.get(node, UNKNOWN).state in {"running", UNKNOWN.state}
        ]
        hold_ms = HOLD_MS if self._times is None else REMOTE_HOLD_MS
        return min([at_ms for at_ms in heard if at_ms > now_ms - LATE_MS] + [now_ms - hold_ms])

    def _note(self, event: dict[str, Any], now_ms: float) -> None:
        if event.get("kind") == "state":
            self._state_ms[str(event.get("node"))] = now_ms
        self._heard[str(event.get("node"))] = event
        if self._times is None:
            self._processes.on_event(event)
        else:
            self._times.on_event(event)
        if event.get("kind") == "status":
            self._cluster = self._cluster or str(event.get("cluster", ""))

    def _add_process_changes(self, now_ms: float, until_ms: float) -> float:
        """Add events for processes that have changed their state.

        ``until_ms``: all events until then have arrived. Return until when events can be shown:
        later ones may be consequences of a change whose time is not known yet.
        """
        names = [node.id for node in self._nodes]
        self._changes += self._processes.look(names, lambda: time.monotonic() * 1_000)
        known = [pending for pending in self._changes if pending.noticed_ms <= until_ms]
        for at_ms, change in sorted((pending.time(self._held), pending) for pending in known):
            self._changes.remove(change)
            self._shown[change.node] = change.process
            state = change.process.state
            text = _TEXTS[state].format(change.node)
            event = {"t_ms": at_ms, "kind": "process", "node": change.node, "state": state}
            # A later list of the nodes was made before the change was known.
            self._held = [
                held for held in self._held if held.get("kind") != "members" or held["t_ms"] < at_ms
            ]
            self._held += [{**event, "text": text}, self._members(at_ms, now_ms)]
        return min([until_ms, *(pending.after_ms for pending in self._changes)])

    def _failure_of(self, node: NodeAddress, process: ProcessState, now_ms: float) -> str:
        is_heard = now_ms - self._state_ms.get(node.id, 0) < SILENT_MS
        return "" if is_heard and process.state == "running" else failure_of(node, process.state)

    def _members(self, at_ms: float, now_ms: float) -> dict[str, Any]:
        """Return the event that lists all nodes, with the states that are shown at a time."""
        self._members_ms = now_ms
        changing = {change.node for change in self._changes}
        states = self._processes.states
        self._shown.update({name: state for name, state in states.items() if name not in changing})
        nodes = [
            {"id": node.id, "process": process.state, "memory_bytes": process.memory_bytes}
            | {"address": node.client, "failure": self._failure_of(node, process, now_ms)}
            for node in self._nodes
            for process in [self._shown.get(node.id, UNKNOWN)]
        ]
        wall_ms = round((time.time() - time.monotonic()) * 1_000 + at_ms)
        shown = {"t_ms": at_ms, "kind": "members", "cluster": self._cluster, "nodes": nodes}
        return {
            **shown,
            "wall_ms": wall_ms,
            "has_logs": bool(self._logs),
            "gateway": self._own_process.describe(self._context.settings),
            "incidents": self._incidents.count,
            "play": self._play,
            # supervisord starts the gateway in the folder that has this file.
            "slow_motion": bool(read_variable(RUN_ID_VARIABLE)) and Path(SLOW_MOTION_FILE).exists(),
        }
