"""A node rejoins although another program has answered at its port while it was down."""

import socket
from contextlib import suppress

import pytest

from tests.support.nodes import Nodes

pytestmark = pytest.mark.processes


def answer_as_publisher(port: int) -> None:
    """Answer both other nodes as a ZeroMQ PUB socket, until they hang up."""
    ready = b"\x05READY\x0bSocket-Type\x00\x00\x00\x03PUB"
    greeting = b"\xff" + bytes(8) + b"\x7f\x03\x00NULL" + bytes(48)
    heard = 0
    with socket.create_server(("127.0.0.1", port)) as listener:
        while heard < 2:
            connection, _ = listener.accept()
            with connection, suppress(ConnectionError):
                if not connection.recv(1_000):
                    continue  # It only checks whether the port is open.
                heard += 1
                connection.sendall(greeting + b"\x04" + bytes([len(ready)]) + ready)
                while connection.recv(1_000):
                    pass


def test_a_node_comes_back_to_a_port_where_another_program_answered(nodes: Nodes) -> None:
    nodes.start()
    for _ in range(2):
        leader = nodes.wait_ready()
        node = nodes[nodes.followers()[0]]
        port = int(node.values["peer_endpoint"].rpartition(":")[2])
        node.kill()
        answer_as_publisher(port)

        node.start()

        nodes.wait_ready()
        nodes.done(leader, "set", key="key", value=b"value")
        nodes.assert_equal_hashes()
