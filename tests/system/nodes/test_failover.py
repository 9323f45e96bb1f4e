"""A cluster under load whose processes are killed: what it acknowledged is there, once."""

import statistics
import time
from collections.abc import Iterator

import pytest

from tests.support.nodes import ANSWER_MS, Nodes

from .counting import KEY, Counters
from .recording import Load
from .watching import Watchers

pytestmark = pytest.mark.processes

LEADER_KILLS = 10
KILLS_OF_ALL = 3


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with Nodes(tmp_path_factory.mktemp("failover")) as nodes:
        nodes.start()
        yield nodes


def test_ten_kills_of_the_leader_lose_nothing_and_count_nothing_twice(nodes: Nodes) -> None:
    """The promise of the whole thing.

    And some of the deaths are noticed by what the kernel says of the port, not by a timeout.
    Whoever watches, from node to node, has seen every change once and in order.
    Increments in sessions, sent until they are answered, add up to exactly what was acknowledged.
    """
    windows_ms = []
    reasons = set()
    with (
        Watchers(nodes) as watchers,
        Counters(nodes) as counters,
        Load(nodes.endpoints, "leader") as load,
    ):
        for _ in range(LEADER_KILLS):
            leader = nodes.wait_ready()
            load.wait_for_success(time.monotonic())

            killed = time.monotonic()
            nodes[leader].kill()
            gone = time.monotonic()

            windows_ms.append((load.wait_for_success(gone) - killed) * 1_000)
            nodes[leader].start()
            successor = nodes.ask(nodes.wait_ready(), "status")
            assert successor is not None
            reasons.add(successor["election"]["reason"].partition(":")[0])
        nodes.wait_ready()
    assert "connection refused" in reasons, reasons
    load.verify()
    counters.verify()
    watchers.verify()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()
    print(  # noqa: T201 - figures, shown with `pytest -s`
        f"\nunavailable after a kill: min {min(windows_ms):.0f} ms, median "
        f"{statistics.median(windows_ms):.0f} ms, max {max(windows_ms):.0f} ms; {load.summary()}"
    )


def test_three_kills_of_all_nodes_together_lose_nothing(nodes: Nodes) -> None:
    """What was acknowledged is on the disks of a majority.

    What was answered under a number is answered so again by nodes that have all been dead.
    """
    nodes.done(nodes.leader(), "delete", key=KEY)
    with Counters(nodes) as counters, Load(nodes.endpoints, "all") as load:
        for _ in range(KILLS_OF_ALL):
            nodes.wait_ready()
            load.wait_for_success(time.monotonic())

            for node in nodes:
                node.process.kill()
            for node in nodes:
                node.exit_code()
            gone = time.monotonic()

            nodes.start()
            load.wait_for_success(gone)
    load.verify()
    counters.verify()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def test_a_read_right_after_a_restart_of_all_never_misses_an_acknowledged_key(
    nodes: Nodes,
) -> None:
    """Nothing is served before the log of earlier terms is known again."""
    name = nodes.leader()
    nodes.done(name, "set", key="early", value="bird")
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()

    replies = [nodes.ask(node.name, "get", key="early", timeout_ms=ANSWER_MS) for node in nodes]

    for reply in replies:
        assert reply is not None
        assert reply["ok"], reply
        assert reply["value"] == b"bird"
