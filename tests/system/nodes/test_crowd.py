"""More connections than a node may have files open, while others go on writing."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import zmq

from tests.support.nodes import Nodes, exchange, send_request
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

CLIENTS = 50
DESCRIPTORS = CLIENTS + 250
CROWD = 3 * DESCRIPTORS
WRITES, VALUE_BYTES = 25, 200_000
"""More than two segments of the log."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    folder = tmp_path_factory.mktemp("crowd")
    with Nodes(folder, limits={"clients": CLIENTS}, stable_leader=True) as nodes:
        for node in nodes:
            node.start(("-m", "tests.system.nodes.few_descriptors", str(DESCRIPTORS)))
        nodes.settle()
        yield nodes


@pytest.mark.parametrize("port", ["client", "peer", "events"])
def test_connection_flood_does_not_crash_a_node(nodes: Nodes, port: str) -> None:
    """The log must still have a file descriptor for its next segment."""
    leader = nodes.wait_ready()
    endpoint = str(nodes[leader].values[f"{port}_endpoint"])
    with ExitStack() as stack:
        early = stack.enter_context(nodes.dealer(nodes[leader].client_endpoint))
        _write(early, 0)
        crowd = [stack.enter_context(nodes.dealer(endpoint)) for _ in range(CROWD)]
        for dealer in crowd:
            send_request(dealer, op="ping")

        for number in range(WRITES):
            _write(early, number)
    wait_until(lambda: nodes.status(leader), f"{leader} takes clients again")
    assert nodes[leader].is_running()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def _write(dealer: "zmq.Socket[bytes]", number: int) -> None:
    reply = exchange(dealer, op="set", key=f"key {number}", value=bytes(VALUE_BYTES))
    # So many connections at once may cause an election on a busy host.
    assert reply["ok"] or reply["error"] in {"no_leader", "timeout"}, reply
