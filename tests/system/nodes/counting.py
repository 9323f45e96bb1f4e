"""Clients that count with numbered increments, each sent until it is answered."""

import itertools
import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

import zmq

from tests.support.nodes import Nodes, receive_reply, send_request
from tests.support.waiting import wait_until

from .threads import ClientThreads

KEY = b"sum"
PATIENCE_MS = 1_000
"""How long to wait for a reply before asking the next node."""
PAUSE_S = 0.005
"""The pause between two increments."""
TTL_MS = 600_000
AGAIN = frozenset({"timeout", "no_leader", "overloaded"})
"""Errors after which the request is sent again."""


class Counters(ClientThreads):
    """Counting clients, each with its own session. :meth:`verify` checks the sum afterwards."""

    def __init__(self, nodes: Nodes, count: int = 4) -> None:
        self._nodes = nodes
        self.answered = [0] * count
        self.sent = [0] * count
        super().__init__(partial(self._count, number) for number in range(count))

    def verify(self) -> None:
        leader = self._nodes.wait_ready()
        value = self._nodes.done(leader, "get", key=KEY)["value"]
        assert int(value) == sum(self.answered), (self.answered, self.sent)
        assert all(self.answered), self.answered

    def _count(self, number: int, stopping: threading.Event) -> None:
        endpoints = self._nodes.endpoints
        context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        first = number % len(endpoints)
        turns = itertools.cycle(endpoints[first:] + endpoints[:first])
        try:
            opened = self._ask(context, turns, number, {"op": "session_open", "ttl_ms": TTL_MS})
            session = opened["session"]
            for seq in itertools.count(1):
                if stopping.wait(PAUSE_S):
                    return
                request = {"op": "incr", "key": KEY, "session": session, "seq": seq, "ack": seq - 1}
                self._ask(context, turns, number, request)
                self.answered[number] += 1
        finally:
            context.destroy(linger=0)

    def _ask(
        self,
        context: "zmq.Context[zmq.Socket[bytes]]",
        turns: Iterator[str],
        number: int,
        request: dict[str, Any],
    ) -> dict[str, Any]:
        """Send a request to one node after the other until it succeeds."""

        def attempt() -> dict[str, Any] | None:
            with context.socket(zmq.DEALER) as dealer:
                dealer.setsockopt(zmq.LINGER, 0)
                dealer.connect(next(turns))
                self.sent[number] += 1
                send_request(dealer, **request)
                if not dealer.poll(PATIENCE_MS):
                    return None
                reply = receive_reply(dealer)
            assert reply["ok"] or reply["error"] in AGAIN, reply
            return reply if reply["ok"] else None

        return wait_until(attempt, f"a reply to {request}")
