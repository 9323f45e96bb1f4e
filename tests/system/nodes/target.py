"""A node that gets invalid input, and must go on serving other clients."""

import zmq

from tests.support.nodes import ANSWER_MS, Nodes
from tests.support.waiting import wait_until

LIMITS = {"value_bytes": 256 * 1024, "request_bytes": 1024 * 1024, "clients": 5_000}
KEY, VALUE = "kept", "1"
"""No refused write or increment may change it."""


class Target:
    def __init__(self, nodes: Nodes, name: str) -> None:
        self.nodes = nodes
        self.name = name
        self.endpoint = nodes[name].client_endpoint
        self.peer_endpoint = nodes[name].values["peer_endpoint"]
        nodes.done(name, "set", key=KEY, value=VALUE)

    def address(self, port: str = "client") -> tuple[str, int]:
        """Return host and port, for a plain TCP connection."""
        endpoint = self.nodes[self.name].values[f"{port}_endpoint"]
        host, _, number = endpoint.removeprefix("tcp://").rpartition(":")
        return host, int(number)

    def dealer(self, kind: int = zmq.DEALER) -> "zmq.Socket[bytes]":
        return self.nodes.dealer(self.endpoint, kind)

    def send(self, *frames: bytes) -> bytes:
        """Send frames over a new connection; return the last frame of the reply."""
        with self.dealer() as dealer:
            dealer.send_multipart(frames)
            assert dealer.poll(ANSWER_MS), "no reply"
            return dealer.recv_multipart()[-1]

    def assert_answers(self) -> None:
        """Check that the node serves another client. A read may fail during an election."""

        def read():
            reply = self.nodes.ask(self.name, "get", key=KEY)
            assert reply is not None, f"{self.name} does not answer\n{self.nodes.logs()}"
            return reply["ok"] and reply

        assert wait_until(read, "a read succeeds")["value"] == VALUE.encode()

    def assert_unharmed(self) -> None:
        self.assert_answers()
        assert all(node.is_running() for node in self.nodes), self.nodes.logs()
        self.nodes.assert_no_defects()
