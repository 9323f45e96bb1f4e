"""Nodes are killed under load. Every acknowledged write takes effect exactly once."""

from collections.abc import Iterator

import pytest

from tests.support.effort import scaled
from tests.support.nodes import ANSWER_MS, Nodes

from .counting import KEY, Counters
from .recording import Load
from .watching import Watchers

pytestmark = pytest.mark.processes

LEADER_KILLS = 1 + scaled(3)
KILLS_OF_ALL = 2


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with Nodes(tmp_path_factory.mktemp("failover")) as nodes:
        nodes.start()
        yield nodes


@pytest.mark.feature("failover")
def test_kills_of_the_leader_lose_no_write_or_event_and_count_nothing_twice(nodes: Nodes) -> None:
    reasons = []

    def kill_leader() -> bool:
        leader = nodes.wait_ready()
        load.wait_for_success()
        nodes[leader].kill()
        load.wait_for_success()
        nodes[leader].start()
        successor = nodes.ask(nodes.wait_ready(), "status")
        reasons.append(successor["election"]["reason"].partition(":")[0])
        # On a busy host, the election timeout may pass before the closed port is noticed.
        return len(reasons) >= LEADER_KILLS and "connection refused" in reasons

    with (
        Watchers(nodes) as watchers,
        Counters(nodes) as counters,
        Load(nodes.endpoints, "leader") as load,
    ):
        while not kill_leader():
            assert len(reasons) < LEADER_KILLS + 10, reasons
    load.verify()
    counters.verify()
    watchers.verify()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def test_a_kill_of_all_nodes_loses_no_write_and_counts_nothing_twice(nodes: Nodes) -> None:
    nodes.done("n1", "delete", key=KEY)
    with Counters(nodes) as counters, Load(nodes.endpoints, "all") as load:
        for number in range(KILLS_OF_ALL):
            load.wait_for_success()
            nodes.done("n1", "set", key="last", value=b"%d" % number)

            nodes.kill()
            for node in nodes:
                node.start()

            # A read that arrives before the log of earlier terms is applied has to wait.
            for node in nodes:
                reply = nodes.done(node.name, "get", key="last", timeout_ms=ANSWER_MS)
                assert reply["value"] == b"%d" % number
        load.wait_for_success()
    load.verify()
    counters.verify()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()
