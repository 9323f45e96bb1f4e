"""Clients that watch all keys, and continue at another node when theirs is killed."""

import itertools
import threading
from functools import partial
from typing import Any

import zmq

from tests.support.nodes import Nodes, receive_reply, send_request

from .threads import ClientThreads

WAIT_MS = 500
PATIENCE_MS = 2_000
"""How long to wait for a late reply before asking the next node."""

Event = tuple[str, int, bytes, bytes | None]


class Watchers(ClientThreads):
    """Watchers that begin at different nodes. Call :meth:`verify` when all writes have ended."""

    def __init__(self, nodes: Nodes, count: int = 3) -> None:
        self._nodes = nodes
        self.received: list[list[Event]] = [[] for _ in range(count)]
        self._next_rev = [1] * count
        super().__init__(partial(self._watch, number) for number in range(count))

    def verify(self) -> None:
        """Check that each got every revision once and in order, and that it matches the data."""
        leader = self._nodes.wait_ready()
        last_rev = self._nodes.done(leader, "get", key=b"any")["store_rev"]
        for number, received in enumerate(self.received):
            received.extend(self._rest(leader, self._next_rev[number], last_rev))
            assert [event[1] for event in received] == list(range(1, last_rev + 1))
            assert received == self.received[0]
        replayed: dict[bytes, tuple[bytes, int]] = {}
        for kind, rev, key, value in self.received[0]:
            if kind == "set":
                assert value is not None
                replayed[key] = (value, rev)
            else:
                del replayed[key]
        assert replayed == self._stored(leader)

    def _stored(self, node: str) -> dict[bytes, tuple[bytes, int]]:
        """Return all keys with value and revision."""
        found: dict[bytes, tuple[bytes, int]] = {}
        more: dict[str, Any] = {}
        while True:
            page = self._nodes.done(node, "range", prefix=b"", **more)
            items = page["items"]
            found.update({item["key"]: (item["value"], item["mod_rev"]) for item in items})
            if not page["more"]:
                return found
            more = {"after": items[-1]["key"], "at_rev": page["at_rev"]}

    def _watch(self, number: int, stopping: threading.Event) -> None:
        endpoints = self._nodes.endpoints
        context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        try:
            for endpoint in itertools.cycle(endpoints[number % 3 :] + endpoints[: number % 3]):
                if stopping.is_set():
                    return
                with context.socket(zmq.DEALER) as dealer:
                    dealer.setsockopt(zmq.LINGER, 0)
                    dealer.connect(endpoint)
                    while not stopping.is_set() and self._poll(dealer, number):
                        pass
        finally:
            context.destroy(linger=0)

    def _poll(self, dealer: "zmq.Socket[bytes]", number: int) -> bool:
        """Send one request; return False to continue at another node."""
        from_rev = self._next_rev[number]
        request = {"op": "watch", "prefix": b"", "from_rev": from_rev, "wait_ms": WAIT_MS}
        send_request(dealer, **request, id=from_rev)
        if not dealer.poll(WAIT_MS + PATIENCE_MS):
            return False
        reply = receive_reply(dealer)
        assert reply["id"] == from_rev, reply
        if not reply["ok"]:
            assert reply["error"] in {"no_leader", "overloaded"}, reply
            return False
        self.received[number] += _events(reply)
        assert reply["next_rev"] >= from_rev, reply
        self._next_rev[number] = reply["next_rev"]
        return reply["leader"] is not None

    def _rest(self, node: str, from_rev: int, last_rev: int) -> list[Event]:
        found: list[Event] = []
        while from_rev <= last_rev:
            reply = self._nodes.done(node, "watch", prefix=b"", from_rev=from_rev)
            found += _events(reply)
            from_rev = reply["next_rev"]
        return found


def _events(reply: dict[str, Any]) -> list[Event]:
    return [
        (event["kind"], event["rev"], event["key"], event["value"]) for event in reply["events"]
    ]
