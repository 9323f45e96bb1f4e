"""Sends requests to the nodes of a cluster, and observes their elections and turns."""

import sys
import time
from typing import Final

import msgspec
import zmq

from benchmarks.peers.events import EventCounter
from orchestrator.hosting.temporary import TemporaryCluster

from . import Fields

TIMEOUT_MS: Final = 60_000
RETRY_SECONDS: Final = 0.05


class Nodes:
    """Sends requests as JSON, the slower encoding, to the sockets for administrators."""

    def __init__(self, site: TemporaryCluster) -> None:
        endpoints = {name: site.cluster.paths.admin_endpoint(name) for name in site.endpoints}
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._sockets = {name: self._context.socket(zmq.REQ) for name in endpoints}
        for name, socket in self._sockets.items():
            socket.setsockopt(zmq.RCVTIMEO, 2 * TIMEOUT_MS)
            socket.connect(endpoints[name])
        self._leader = next(iter(endpoints))
        self._events = EventCounter(site.cluster)
        self.send({"op": "mark", "key": "0"})  # It waits for the newest version of commands.

    def close(self) -> None:
        """Close all sockets."""
        self._events.close()
        self._context.destroy(linger=0)

    def ask(self, request: Fields, node: str = "") -> Fields:
        """Return the reply of a node, by default the last known leader."""
        socket = self._sockets[node or self._leader]
        socket.send_multipart([msgspec.json.encode({**request, "timeout_ms": TIMEOUT_MS})])
        reply: Fields = msgspec.json.decode(socket.recv())
        self._leader = reply["leader"]["id"] if reply["leader"] else self._leader
        return reply

    def send(self, request: Fields) -> Fields:
        """Return the reply to a request that must succeed, if necessary after an election."""
        for _ in range(100):
            reply = self.ask(request)
            if reply["ok"]:
                return reply
            time.sleep(RETRY_SECONDS)
        sys.exit(f"`{request['op']}` failed: {reply['message']}")

    def statuses(self) -> list[Fields]:
        """Return the status of each node."""
        return [self.ask({"op": "status"}, name) for name in self._sockets]

    def elections(self) -> int:
        """Return how many elections the nodes have started."""
        return sum(status["metrics"]["elections"] for status in self.statuses())

    def take_longest_turn_ms(self) -> float:
        """Return the most processor time of a turn since the last call; 0: no turn was slow."""
        self.statuses()  # Each node finishes its present turn.
        return self._events.take()[1]
