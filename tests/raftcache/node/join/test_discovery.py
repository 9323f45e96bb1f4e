"""Nodes with empty directories: they create one cluster together, or join the one that exists."""

from random import Random

import pytest

from raftcache.node.interfaces import NodeInfo
from raftcache.node.join.discovery import Discovery
from raftcache.node.join.without_state import JoinTarget
from raftcache.node.monitoring.events import EventBridge
from raftcache.protocol.join import (
    DiscoveryRequest,
    JoinAnswer,
    decode_join_frame,
    encode_join_frame,
)
from raftcache.settings import Limits
from tests.support.effort import thinned

TICK_MS = 10


class Network:
    """Nodes that look for a cluster, and members that have one, by endpoint."""

    def __init__(self):
        self.nodes = {}
        self.members = {}
        self.connections = {}
        self.aliases = {}
        self.now_ms = 0
        self.loss = 0.0
        self.random = Random(1)
        self.created = []

    def start(self, name, addresses, *, expect=None, cluster="c", claim=None, restores=False):
        endpoint = f"tcp://{name}:7500"
        info = NodeInfo(
            cluster=cluster,
            cluster_id="",
            node_id=name,
            incarnation=0,
            durability="fsync",
            build="",
            pid=1,
        )
        joined = [f"tcp://{one}:7500" for one in addresses]
        node = Discovery(
            info=info,
            target=JoinTarget(
                "empty", joined, endpoint, f"tcp://{name}:7400", claim or f"claim of {name}"
            ),
            expect=len(joined) if expect is None else expect,
            new_cluster_id=f"cluster of {name}",
            restores=restores,
            tick_ms=TICK_MS,
            limits=Limits(
                value_bytes=1_000, request_bytes=10_000, cache_bytes=1_000_000, eviction="none"
            ),
            events=EventBridge(lambda *_: None),
        )
        node.start(self.now_ms)
        self.nodes[endpoint] = node
        return node

    def stop(self, name):
        self.nodes.pop(f"tcp://{name}:7500", None)
        self.members.pop(f"tcp://{name}:7500", None)

    def run(self, ms):
        for _ in range(ms // TICK_MS):
            self.now_ms += TICK_MS
            for endpoint, node in list(self.nodes.items()):
                node.now_ms = self.now_ms
                node.on_tick()
                before, endpoints = self.connections.get(endpoint, {}), node.peer_endpoints()
                self.connections[endpoint] = endpoints
                # Frames for a new endpoint are lost: a connection takes a moment.
                connected = dict(before.items() & endpoints.items())
                self._deliver(node.apply_and_reply().peer_frames, connected)
                if node.is_finished:
                    self._finish(endpoint, node)

    def _finish(self, endpoint, node):
        del self.nodes[endpoint]
        self.members[endpoint] = node.found
        if node.found.source == f"{node.info.node_id}#0":
            self.created.append(node.found.cluster_id)

    def _deliver(self, frames, endpoints):
        for outgoing in frames:
            target = endpoints.get(outgoing.peer)
            target = self.aliases.get(target, target)
            if self.random.random() < self.loss:
                continue
            if target in self.nodes:
                self.nodes[target].on_peer_frame(outgoing.frame)
            elif target in self.members:
                self._ask_member(self.members[target], decode_join_frame(outgoing.frame))

    def _ask_member(self, member, request):
        if not isinstance(request, DiscoveryRequest) or request.peer_endpoint not in self.nodes:
            return
        claims = {one.claim for one in member.configuration.members}
        answer = JoinAnswer(
            *(member.cluster_id, "member#1", request.node_id, request.claim, 1),
            "granted" if request.claim in claims else "wait",
            configuration=member.configuration,
        )
        self.nodes[request.peer_endpoint].on_peer_frame(encode_join_frame(answer))


def test_three_empty_nodes_create_one_cluster_of_three_voters():
    network = Network()
    nodes = [network.start(name, ["a", "b", "c"]) for name in "abc"]

    network.run(1_000)

    [found] = {(node.found.cluster_id, node.found.configuration) for node in nodes}
    assert found[1].voters == ("a#1", "b#1", "c#1")
    assert {node.found.verdict for node in nodes} == {"granted"}


def test_no_cluster_is_created_while_an_expected_node_is_unreachable():
    """It may have data: this node may be the one that has lost its disk."""
    network = Network()
    first = network.start("a", ["a", "b", "c"])
    network.start("b", ["a", "b", "c"])

    network.run(60_000)

    assert first.found is None
    assert "answer from c:7500, to be sent to a:7500" in first._status().joining.message


def test_a_node_that_lost_its_disk_joins_the_others():
    network = Network()
    for name in "abc":
        network.start(name, ["a", "b", "c"])
    network.run(1_000)
    network.stop("a")

    lost = network.start("a", ["a", "b", "c"], claim="another claim")
    network.run(1_000)

    assert (lost.found.cluster_id, lost.found.verdict) == (network.created[0], "wait")


def test_additional_nodes_never_create_a_cluster():
    network = Network()
    extra = [network.start(name, ["a", "b", "c"]) for name in "de"]
    network.run(5_000)
    assert [node.found for node in extra] == [None, None]

    for name in "abc":
        network.start(name, ["a", "b", "c"])
    network.run(1_000)

    assert {node.found.cluster_id for node in extra} == set(network.created)
    assert len(network.created) == 1


def test_nodes_with_different_lists_create_no_second_cluster():
    """`b` is in both lists, and can be in only one cluster."""
    network = Network()
    first = network.start("a", ["a", "b"])
    network.start("b", ["b", "c"])
    network.run(1_000)
    assert first._status().joining.message.endswith("waiting for b to reach all other nodes")
    network.run(10_000)
    assert "b must see the same nodes" in first._status().joining.message

    network.start("c", ["b", "c"])
    network.run(1_000)

    assert network.created == ["cluster of b"]
    assert first.found.cluster_id == "cluster of b"


def test_discovery_reports_a_node_of_another_cluster():
    network = Network()
    first = network.start("a", ["a", "b"])
    network.start("b", ["a", "b"], cluster="other")

    network.run(1_000)

    assert "b:7500 is for the cluster `other`" in first._status().joining.message


def test_discovery_reports_duplicate_node_names():
    network = Network()
    first = network.start("a", ["a", "b", "c"])
    second = network.start("b", ["a", "b", "c"])
    twin = network.start("c", ["a", "b", "c"])
    twin.info = NodeInfo(
        *(), cluster="c", cluster_id="", node_id="b", incarnation=0, durability="", build="", pid=2
    )

    network.run(1_000)

    for node in (first, second, twin):
        assert "several nodes are called b" in node._status().joining.message


@pytest.mark.parametrize(("expect", "created"), [(2, ["cluster of a"]), (3, [])])
@pytest.mark.parametrize("aliased", ["a", "b"])
def test_a_node_with_two_addresses_counts_once(aliased, expect, created):
    network = Network()
    network.aliases["tcp://alias:7500"] = f"tcp://{aliased}:7500"
    first, _ = (network.start(name, ["a", "b", "alias"], expect=expect) for name in "ab")

    network.run(1_000)

    assert network.created == created
    assert created or "belong to only 2" in first._status().joining.message


def test_the_node_with_a_snapshot_creates_the_cluster_alone():
    """The others have no copy of it: they join, and receive it."""
    network = Network()
    network.start("a", ["a", "b"])
    restoring = network.start("b", ["a", "b"], restores=True)

    network.run(1_000)

    assert network.created == ["cluster of b"]
    assert restoring.found.configuration.voters == ("b#1",)


@pytest.mark.parametrize("seed", thinned(range(50)))
def test_restarts_and_losses_never_make_two_clusters(seed):
    """A node keeps its claim when it starts again, unless its disk is lost, too.

    A majority has the cluster before a disk is lost; otherwise it has no data yet.
    """
    random = Random(seed)
    network = Network()
    network.random = random
    network.loss = random.choice([0.0, 0.2, 0.6])
    names = "abc"
    for name in random.sample(names, 3):
        network.start(name, names)
        network.run(random.randrange(500))
    for step in range(20):
        name = random.choice(names)
        endpoint = f"tcp://{name}:7500"
        if endpoint in network.nodes:
            network.stop(name)
            network.run(random.randrange(300))
            network.start(name, names)
        elif len(network.members) == len(names):
            network.stop(name)
            network.run(random.randrange(300))
            network.start(name, names, claim=f"claim {step}")
            network.run(5_000)
    network.loss = 0.0
    network.run(5_000)

    assert len(network.created) == 1
    assert {member.cluster_id for member in network.members.values()} == set(network.created)
