"""Join frames from unknown senders."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster, let_join, wipe
from orchestrator.verification.simulation.profile import Profile
from raftcache.errors import MalformedFrames
from raftcache.node.membership.peers import CALLERS_MAX
from raftcache.protocol.join import (
    MARK,
    JoinAnswer,
    JoinRequest,
    decode_join_frame,
    encode_join_frame,
)
from tests.raftcache.node.membership.changes import add, configuration, joinable, settle

REQUEST = JoinRequest("c" * 32, "n4", 0, "claim", "tcp://127.0.0.1:7504", "tcp://127.0.0.1:7404")
ANSWER = JoinAnswer("c" * 32, "n1#1", "n4", "claim", 2, "granted")


@pytest.mark.parametrize("frame", [REQUEST, ANSWER])
def test_join_frame_round_trips(frame: JoinRequest | JoinAnswer) -> None:
    assert decode_join_frame(encode_join_frame(frame)) == frame


@pytest.mark.parametrize(
    "data",
    [
        MARK,
        MARK + b"\xff\xff",
        MARK + msgspec.msgpack.encode(["join", 1, 2, 3]),
        encode_join_frame(msgspec.structs.replace(REQUEST, node_id="n4#1")),
        encode_join_frame(msgspec.structs.replace(REQUEST, incarnation=-1)),
        encode_join_frame(msgspec.structs.replace(REQUEST, peer_endpoint="ipc:///tmp/x")),
        encode_join_frame(msgspec.structs.replace(REQUEST, client_endpoint="tcp://h:99999")),
        encode_join_frame(msgspec.structs.replace(REQUEST, claim="x" * 10_000)),
    ],
)
def test_invalid_join_frame_is_dropped_as_malformed(data: bytes) -> None:
    with pytest.raises(MalformedFrames):
        decode_join_frame(data)

    cluster, leader, _ = joinable()
    server = cluster.process(leader).server
    server.on_peer_frame(data)
    assert server.dropped["malformed"] == 1


def test_join_request_from_another_cluster_is_dropped() -> None:
    cluster, leader, _ = joinable()
    server = cluster.process(leader).server
    member = cluster.hosts[leader].member
    server.on_peer_frame(
        encode_join_frame(msgspec.structs.replace(REQUEST, node_id=member.node_id))
    )
    cluster.run_ms(1_000)

    assert server.dropped["other_cluster"] == 1
    assert len(configuration(cluster, leader).members) == 3


def test_connections_to_joining_nodes_are_bounded() -> None:
    cluster, leader, _ = joinable()
    server = cluster.process(leader).server
    for number in range(CALLERS_MAX + 5):
        asked = msgspec.structs.replace(
            REQUEST, cluster_id=server.info.cluster_id, node_id=f"x{number}"
        )
        server.on_peer_frame(encode_join_frame(asked))

    endpoints = server.peers.endpoints()

    assert endpoints is not None
    assert len(endpoints) == 2 + CALLERS_MAX
    assert server.dropped["stranger"] == 5


def test_permanent_learner_stays_a_learner_after_it_joins() -> None:
    cluster = let_join(SimulatedCluster(1, Profile(learners=1)))
    [first] = cluster.learners
    wipe(cluster, first)
    leader = cluster.up().elect()
    cluster.run_until(lambda: cluster.process(first).is_open)
    second = add(cluster, leader)

    assert len(settle(cluster)) == 4
    found = configuration(cluster, leader)
    assert found.learners == (f"{first}#1",)
    assert f"{second}#2" in found.voters


def test_a_promoted_learner_votes_though_it_has_not_heard_of_its_promotion() -> None:
    cluster, leader, others = joinable()
    name = add(cluster, leader)
    settle(cluster)
    cluster.kill(leader)
    cluster.kill(others[0])
    cluster.start(leader)

    cluster.run_until(lambda: cluster.leader() is not None, within_ms=20_000)

    assert cluster.process(name).server.raft.state.configuration.is_voter(f"{name}#2")
