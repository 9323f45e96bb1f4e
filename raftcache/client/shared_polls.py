"""Keeps the long polls of many watches waiting at one node, over one connection."""

from collections.abc import Iterable
from contextlib import closing, suppress
from typing import Generic, TypeVar, cast

import msgspec

from raftcache.errors import Overloaded, RequestError

from .connections.blocking.background_transport import BackgroundTransport
from .connections.blocking.transport import CHECK_MS, IDLE_MS, Interrupted
from .connections.shared.connection import Connection
from .requests import maps, wire_format
from .requests.clock import now_ms
from .requests.members import MEMBERS_ID
from .requests.routing import Kind, RoutedCall, Routing
from .requests.steps import Steps, Within
from .watch import PAUSE_S, POLL_MS

W = TypeVar("W")


class _Poll(msgspec.Struct, Generic[W]):
    watcher: W
    steps: Steps[object]
    deadline_ms: float


class SharedPolls(BackgroundTransport, Generic[W]):
    """A thread that keeps a poll waiting for each watcher, and moves on if its node fails."""

    _reports_outages = False
    """Whether the listeners of the client are told if no node answers."""

    def __init__(self, name: str, known: Routing) -> None:
        super().__init__(name, known.endpoints, known.key)
        self._polls: dict[int, _Poll[W]] = {}
        """The unanswered polls, by request id."""
        self._resume_ms = 0.0
        """When an overloaded node accepts further polls."""
        self._is_polling = False

    def wake(self) -> None:
        """Let the thread find a new watcher. Any thread can call this."""
        if self._is_polling:
            self._end_wait()
        else:
            self.worker.wake()

    def _watchers(self) -> Iterable[W]:
        """Return the current watchers, with the most urgent first."""
        raise NotImplementedError

    def _poll(self, watcher: W) -> Steps[object]:
        """Yield one ``Within``, whose time begins after ``wait_ms``, and receive the whole reply.

        A ``RequestError`` from here moves all polls to another node.
        """
        raise NotImplementedError

    def _on_idle(self) -> float | None:
        if not self._watchers():
            return None
        self._is_polling = True
        try:
            with suppress(RequestError, Interrupted):
                if (connection := self._connect()) is not None:
                    with closing(connection):
                        self._follow(connection)
        finally:
            self._is_polling = False
            self._polls.clear()
        return PAUSE_S

    def _connect(self) -> Connection | None:
        """Return the connection to any node that answers."""
        deadline_ms = now_ms() + self.routing.nodes.round_trip.extend(POLL_MS)
        call = RoutedCall(
            self.routing, Kind.READ, deadline_ms, any_node=True, is_watch=self._reports_outages
        )
        self.send(call, "ping", {})
        self._resume_ms = 0
        return self.take(self.last_endpoint)

    def _follow(self, connection: Connection) -> None:
        """Poll until the node fails, or the connection is no longer used."""
        used_ms = now_ms()
        with suppress(RequestError):
            while not connection.has_ended():
                self.check_cancelled()
                self._send_polls(connection)
                connection.wait(CHECK_MS)
                now = now_ms()  # first, because a busy program can delay this thread anywhere
                self._receive(connection)
                if any(poll.deadline_ms < now for poll in self._polls.values()):
                    break
                if self._polls:
                    used_ms = now
                elif now > used_ms + IDLE_MS and not self._watchers():
                    return
        self.routing.on_trouble(connection.endpoint, now_ms(), rest_ms=self.routing.options.rest_ms)

    def _send_polls(self, connection: Connection) -> None:
        served = {poll.watcher for poll in self._polls.values()}
        for watcher in self._watchers():
            if watcher in served or now_ms() < self._resume_ms:
                continue
            steps = self._poll(watcher)
            step = cast("Within", next(steps))
            request_id = self.next_id()
            limit_ms = step.spec.fields["wait_ms"] + step.seconds * 1_000
            request = wire_format.encode_request(
                "watch", step.spec.fields, request_id=request_id, timeout_ms=POLL_MS
            )
            if self.routing.nodes.ask(connection, None, now_ms()) and connection.try_send(request):
                self._polls[request_id] = _Poll(watcher, steps, now_ms() + limit_ms)

    def _receive(self, connection: Connection) -> None:
        while (frame := connection.receive()) is not None:
            reply = wire_format.decode_reply(frame) or {}
            if reply.get("id") == MEMBERS_ID:
                self.routing.nodes.learn(reply)
            elif reply.get("id") in self._polls:
                with suppress(StopIteration):
                    self._deliver(self._polls.pop(reply["id"]).steps, reply)

    def _deliver(self, steps: Steps[object], reply: maps.Result) -> None:
        if reply["ok"]:
            steps.send(reply)
        elif isinstance(error := wire_format.error_of(reply), Overloaded) and self._polls:
            # The node has accepted the other polls, which would be lost with the connection.
            self._resume_ms = now_ms() + error.extra.get("retry_after_ms", CHECK_MS)
        else:
            steps.throw(error)
