"""Records the events of a run: the nodes' events, and the faults that were injected.

Events that arrive very late, on a busy host, are sorted in at the end. The first events of a node
that starts may be missed, so the state that it publishes regularly is recorded, too, whenever it
changes.
"""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec

from raftcache.monitoring.health.tracker import DECISIVE
from raftcache.monitoring.narration.elections import Election, Elections
from raftcache.monitoring.narration.stream import order_of

from ....admin.observe.events import EventQueue, subscribe
from ..injection.record import Fault, RepairEvent

_POLL_MS = 10
_HOLD_MS = 500.0
"""Delay of events, so that earlier events can be sorted before them. The load slows the host."""
_TOPICS = (b"raft", b"live")
SPARSE_EVENTS_MAX = 1_000


class EventLog:
    """Collects all events of a run in ``events``, from a thread of its own.

    ``on_event`` gets each event when it is recorded, and ``on_election`` each election.
    ``on_complete`` gets the time up to which all events are recorded.
    """

    def __init__(
        self,
        on_event: Callable[[dict[str, Any]], None] = lambda _: None,
        on_election: Callable[[Election], None] = lambda _: None,
        on_complete: Callable[[float], None] = lambda _: None,
    ) -> None:
        self.events: list[dict[str, Any]] = []
        self.elections: list[Election] = []
        self._on_event = on_event
        self._on_election = on_election
        self._on_complete = on_complete
        self._held_from_ms: list[float] = []
        self._collected = Elections()
        self._lock = threading.Lock()
        self._queue = EventQueue()
        self._recorded: dict[tuple[str, str], dict[str, Any]] = {}
        """The fields of the last regular event, by node and kind."""
        self.zero_ms = time.monotonic() * 1_000
        """From when ``at_s`` counts in further events: the start of the load, once it is known."""
        self._sparse: list[tuple[object, ...]] | None = None
        """What identifies each event that was recorded during :meth:`sparse`."""
        self._end = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, endpoints: Sequence[str], key_file: str = "") -> None:
        """Receive from these endpoints; returns when the sockets exist.

        Earlier events are discarded: they are from a start that failed on other ports.
        """
        self._end_thread()
        self.events, self.elections, self._recorded = [], [], {}
        self._collected, self._queue = Elections(), EventQueue()
        self._end.clear()
        ready = threading.Event()
        self._thread = threading.Thread(
            target=self._run, args=[endpoints, key_file, ready], name="event log"
        )
        self._thread.start()
        ready.wait()

    def stop(self) -> None:
        """Record the remaining events, and stop. Harmless if repeated or not started."""
        self._end_thread()
        self._record(float("inf"))
        self.events.sort(key=order_of)

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Record no later event during the block, which may add their cause at its end.

        Several threads can do that at once.
        """
        from_ms = time.monotonic() * 1_000
        self._held_from_ms.append(from_ms)
        try:
            yield
        finally:
            self._held_from_ms.remove(from_ms)

    @contextmanager
    def sparse(self) -> Iterator[None]:
        """Record a bounded number of events during the block, and none that only repeats."""
        self._sparse = []
        try:
            yield
        finally:
            self._sparse = None

    def add(self, at_ms: float, kind: str, **fields: Any) -> None:
        """Add an event of the run itself."""
        with self._lock:
            self._queue.add({"t_ms": round(at_ms, 3), "kind": kind, **fields})

    def add_fault(self, fault: Fault) -> None:
        """Add a fault, or its end if it has one."""
        ended_ms = fault.undone_ms
        at_ms, kind = (fault.at_ms, "fault") if ended_ms is None else (ended_ms, "undone")
        self.add(at_ms, kind, fault=msgspec.to_builtins(fault))

    def add_repair(self, event: RepairEvent) -> None:
        """Add what a step of a repair says about the process of the damaged node."""
        if state := {"refused": "ended", "replacing": "started"}.get(event.outcome):
            self.add(event.at_ms, "process", node=event.node, state=state)

    def _end_thread(self) -> None:
        self._end.set()
        if self._thread is not None and self._thread.ident is not None:
            self._thread.join()

    def _run(self, endpoints: Sequence[str], key_file: str, ready: threading.Event) -> None:
        try:
            for event in subscribe(endpoints, _POLL_MS, key=key_file, topics=_TOPICS):
                ready.set()
                read_ms = min([time.monotonic() * 1_000, *self._held_from_ms])
                if event is not None and isinstance(event.get("t_ms"), int | float):
                    self._receive(event)
                    read_ms = min(read_ms, event["t_ms"])  # Others of that time may be unread.
                self._record(read_ms - _HOLD_MS)
                if self._end.is_set():
                    return
        finally:
            ready.set()

    def _receive(self, event: dict[str, Any]) -> None:
        kind = event["kind"]
        node = event["node"]
        sparse = self._sparse
        identity = (node, kind, event.get("term"), event.get("role"), event.get("pre_vote"))
        if kind == "messages" or len(sparse or ()) >= SPARSE_EVENTS_MAX:
            return
        if kind in DECISIVE:
            fields = {name: event[name] for name in DECISIVE[kind] if name in event}
            if fields == self._recorded.get((node, kind)):
                return
            self._recorded[node, kind] = fields
            if kind == "status":  # It may be a new process, in the state of the previous one.
                self._recorded.pop((node, "state"), None)
            head = ("t_ms", "t_us", "node", "kind")
            event = {name: event[name] for name in head if name in event} | fields
        elif identity in (sparse or ()):
            return
        if sparse is not None:
            sparse.append(identity)
        with self._lock:
            self._queue.add(event)

    def _record(self, until_ms: float) -> None:
        with self._lock:
            for event in self._queue.take(until_ms):
                at_s = round((event["t_ms"] - self.zero_ms) / 1_000, 3)
                timed = {"at_s": at_s, **event}
                self.events.append(msgspec.to_builtins(timed, str_keys=True, enc_hook=str))
                self._on_event(event)
                election = self._collected.add(event)
                if election is not None:
                    self.elections.append(election)
                    self._on_election(election)
            self._on_complete(until_ms)
