"""Partitions and one-way cuts between real nodes, and healing them."""

import signal
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from orchestrator.admin.cluster import endpoints
from orchestrator.admin.observe.probe import Prober, Reply
from orchestrator.hosting.cluster import Cluster
from tests.support.shell import BOUND_S, SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    yaml = SMALL_LOG + "base_port: auto\nchaos: {enabled: true}\n"
    with cluster_in(tmp_path_factory.mktemp("links"), yaml) as shell:
        yield shell


@pytest.fixture
def cluster(shell: Shell) -> Iterator[Cluster]:
    found = Cluster.at(shell.folder / "cluster.yaml")
    yield found
    found.heal()
    found.wait("ready", seconds=BOUND_S)


def ask(cluster: Cluster, node: str, **fields: Any) -> Reply:
    with closing(Prober(endpoints(cluster.state))) as prober:
        reply = prober.ask([node], {"timeout_ms": 30_000, **fields}, BOUND_S)[node]
    assert reply is not None, f"{node} did not answer"
    return reply


def new_leader(cluster: Cluster, old: str) -> str:
    return wait_until(lambda: {cluster.status().leader} - {None, old}, "a new leader").pop()


def heal(cluster: Cluster) -> None:
    """Heal all links, and check that all nodes have the same data."""
    cluster.heal()
    assert not cluster.faults()
    nodes = cluster.wait("ready", seconds=BOUND_S).nodes
    index = max(int(node.commit or 0) for node in nodes)
    found = {node.name: ask(cluster, node.name, op="hash", at=index)["digest"] for node in nodes}
    assert len(set(found.values())) == 1, found


@pytest.mark.feature("faults")
def test_a_leader_cut_off_is_replaced_and_nothing_acknowledged_is_lost(cluster: Cluster) -> None:
    assert ask(cluster, "n1", op="incr", key="hits")["ok"]
    seen = cluster.wait("ready", seconds=BOUND_S)
    old = seen.leader
    assert old is not None
    others = [node.name for node in seen.nodes if node.name != old]

    cluster.partition(f"{old}|{','.join(others)}", wait=False)
    cut_off = ask(cluster, old, op="incr", key="hits", timeout_ms=300)
    leader = new_leader(cluster, old)
    assert ask(cluster, leader, op="incr", key="hits")["ok"]
    stale = ask(cluster, old, op="get", key="hits", timeout_ms=200)

    assert (cut_off["ok"], stale["ok"]) == (False, False)
    assert (cut_off["error"], cut_off["applied"]) in {("timeout", "unknown"), ("no_leader", "no")}
    heal(cluster)
    assert ask(cluster, old, op="incr", key="hits")["value"] == 3


def test_leader_that_can_send_but_not_receive_steps_down(cluster: Cluster) -> None:
    """By CheckQuorum, because it hears of no later term (thesis §6.2)."""
    before = cluster.wait("ready", seconds=BOUND_S)
    assert before.leader is not None

    cluster.isolate(before.leader, outward=False, wait=False)
    leader = new_leader(cluster, before.leader)

    status = ask(cluster, before.leader, op="status")
    assert status["role"] != "leader"
    assert status["term"] == before.term
    assert ask(cluster, leader, op="set", key="after", value="1")["ok"]
    heal(cluster)


def test_link_commands_report_their_effect_and_an_interrupt_undoes_it(
    shell: Shell, cluster: Cluster
) -> None:
    cluster.wait("ready", seconds=BOUND_S)
    with shell.running("isolate", "n1", "--for", "1h") as process:
        first_line = process.stdout.readline()
        process.send_signal(signal.SIGINT)
        rest, err = process.communicate(timeout=3 * BOUND_S)

    assert first_line.startswith("cut: ")
    assert "healed: no link has a fault" in rest
    assert "interrupted: the fault is not in effect any more" in err
    assert shell("faults") == (0, "no link has a fault\n", "")

    document = shell.document("link", "n1", "n2", "--drop", "0.5", "--type", "answer")
    assert [(one["from"], one["to"], one["types"]) for one in document["links"]] == [
        ("n1", "n2", ["Answer"]),
        ("n2", "n1", ["Answer"]),
    ]
    wait_until(lambda: "1 link is disturbed" in shell("status")[1], "`status` reports it")
    assert shell.document("heal", "n1")["links"] == []
