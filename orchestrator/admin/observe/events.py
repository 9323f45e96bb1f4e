"""Subscribes to the events that the nodes publish over ZeroMQ."""

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from raftcache.client.connections.shared.event_subscription import EventSubscription
from raftcache.monitoring.narration.event_times import EventTimes
from raftcache.monitoring.narration.stream import order_of

from ..cluster import ClusterInfo

if TYPE_CHECKING:
    from .recorder import Recorder

TOPICS = (b"raft",)
HOLD_MS = 200.0
"""Delay of events, so that earlier events of other nodes can be sorted before them."""
LOST_SECONDS = 2.0
"""After this time without a connection, no node can be reached."""
EXPLAIN_SECONDS = 10.0
"""How often to check whether the reason has changed."""
CONTINUES = "events are printed as soon as a node can be reached"
_EVENTS_MAX = 1_000
_POLL_MS = 10


class EventQueue:
    """Sorts events by time, since the events of different nodes arrive slightly out of order.

    ``times`` converts the times of nodes on other hosts.
    """

    def __init__(self, times: EventTimes | None = None) -> None:
        self._times = times
        self._held: list[tuple[float, int, dict[str, Any]]] = []
        """Events with the time and the number of their arrival."""
        self._numbers = itertools.count()

    def add(self, event: dict[str, Any]) -> None:
        """Add an event; one without a time counts as new."""
        if self._times is not None and _has_time_of_node(event):
            self._times.on_event(event)
        self._held.append((time.monotonic() * 1_000, next(self._numbers), event))

    def __iter__(self) -> Iterator[dict[str, Any]]:
        """Yield the events that are held."""
        return (event for *_, event in self._held)

    def take(self, until_ms: float = float("inf")) -> Iterator[dict[str, Any]]:
        """Remove and yield the events up to this time."""
        due = []
        held = []
        for arrived_ms, number, event in self._held:
            has_time = isinstance(event.get("t_ms"), int | float)
            times = self._times if _has_time_of_node(event) else None
            shown = event if times is None else times.convert(event)
            order = order_of(shown if has_time else {**event, "t_ms": arrived_ms})
            if order[0] <= until_ms:
                due.append((order, number, shown))
            else:
                held.append((arrived_ms, number, event))
        self._held = held
        yield from (shown for *_, shown in sorted(due, key=lambda entry: entry[:2]))


def _has_time_of_node(event: dict[str, Any]) -> bool:
    return "node" in event and isinstance(event.get("t_ms"), int | float)


def listen_in_order(
    state: ClusterInfo,
    *,
    seconds: float | None = None,
    times: EventTimes | None = None,
    key: str = "",
    note: Callable[[str], None] = lambda _: None,
    explain: Callable[[], str] = str,
    link_seconds: float = 0,
    recorder: "Recorder | None" = None,
) -> Iterator[dict[str, Any]]:
    """Yield every event of every node, for ``seconds`` or without an end, sorted by time.

    They have a short delay. Events from before the connection are not available.

    ``times`` converts the times of nodes on other hosts. A ``recorder`` completes the events to a
    recording. The other arguments are those of :func:`subscribe`.
    """
    queue = EventQueue(times)
    complete = recorder.complete if recorder else lambda event: [event]
    endpoints = [node.events for node in state.nodes]
    topics = (*TOPICS, b"live") if recorder else TOPICS
    for event in subscribe(
        endpoints, _POLL_MS, seconds, key, note, explain, topics=topics, link_seconds=link_seconds
    ):
        if event is not None and event.get("kind") != "messages":
            queue.add(event)
        if recorder and (members := recorder.look(event, queue)):
            queue.add(members)
            endpoints[:] = [node.events for node in recorder.state.nodes]
        for due in queue.take(time.monotonic() * 1_000 - HOLD_MS):
            yield from complete(due)
    for due in queue.take():
        yield from complete(due)


def subscribe(
    endpoints: Sequence[str],
    poll_ms: int,
    seconds: float | None = None,
    key: str = "",
    note: Callable[[str], None] = lambda _: None,
    explain: Callable[[], str] = str,
    *,
    topics: Sequence[bytes] = TOPICS,
    link_seconds: float = 0,
) -> Iterator[dict[str, Any] | None]:
    """Yield events, and None if there was none for ``poll_ms``.

    ``key`` is the file with the credential of this client, if the nodes require one. ``note`` is
    told when no node can be reached, with the reason that ``explain`` returns, if that changes, and
    when one can be reached again. ``link_seconds`` is the time that connecting may take over a slow
    link. It does not count towards ``seconds``.
    """
    began_s = connected_s = explained_s = time.monotonic() + link_seconds
    reason: str | None = None
    subscription = EventSubscription(topics, key)
    try:
        while seconds is None or time.monotonic() < began_s + seconds:
            subscription.connect(list(endpoints))
            if not subscription.wait(poll_ms):
                yield None
            yield from subscription.receive(_EVENTS_MAX)
            if subscription.is_connected:
                connected_s = time.monotonic()
            now_s = time.monotonic()
            if now_s <= connected_s + LOST_SECONDS:
                if reason is not None:
                    note("connected again")
                reason = None
            elif reason is None or now_s > explained_s + EXPLAIN_SECONDS:
                before = reason
                reason = explain()
                explained_s = now_s
                if reason != before:
                    note(f"{reason}\n{CONTINUES}")
    finally:
        subscription.close()
