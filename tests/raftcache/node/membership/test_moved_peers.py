"""A peer's new address is accepted only if the old one is silent."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.node.membership.moved_peers import MovedPeers
from raftcache.node.membership.peers import Announcement
from raftcache.node.server import Server
from raftcache.protocol.peer import PeerFrame, encode_peer_frame

from .changes import joinable

ELSEWHERE = "tcp://127.0.0.1:7777"


def test_peer_counts_as_moved_only_after_silence_at_its_old_address() -> None:
    peers = MovedPeers(900)
    peers.hear("n2#1", 1_000)

    assert not peers.has_moved("n2#1", ELSEWHERE, 1_100)
    peers.hear("n2#1", 1_200)  # It was under way when the process ended.
    assert not peers.has_moved("n2#1", ELSEWHERE, 2_000)
    assert not peers.are_two("n2#1")
    assert peers.has_moved("n2#1", ELSEWHERE, 2_100)


def test_move_detection_restarts_after_a_gap_at_the_new_address() -> None:
    peers = MovedPeers(900)
    peers.has_moved("n2#1", ELSEWHERE, 1_000)

    assert not peers.has_moved("n2#1", ELSEWHERE, 5_000)
    assert not peers.has_moved("n2#1", "tcp://127.0.0.1:8888", 5_800)


def test_peer_heard_at_two_addresses_for_long_is_a_duplicate() -> None:
    peers = MovedPeers(900)
    for now_ms in range(1_000, 1_900, 100):
        peers.hear("n2#1", now_ms)
        assert not peers.are_two("n2#1")
        assert not peers.has_moved("n2#1", ELSEWHERE, now_ms)

    peers.hear("n2#1", 1_900)

    assert peers.are_two("n2#1")


def from_elsewhere(cluster: SimulatedCluster, node: str, peer: str, *, for_ms: int) -> Server:
    """Let a node of a cluster on several hosts hear a peer at another address."""
    server = cluster.process(node).server
    own = server.peers.member(f"{node}#1")
    server.peers.announce(Announcement(own.peer_endpoint, own.client_endpoint))
    frame = PeerFrame(CLUSTER_ID, f"{peer}#1", f"{node}#1", [], reply_to=ELSEWHERE)
    for _ in range(0, for_ms, 100):
        server.on_peer_frame(encode_peer_frame(frame))
        cluster.run_ms(100)
    return server


@pytest.mark.parametrize("dead", [False, True])
def test_only_the_leader_accepts_the_new_address_of_a_peer(*, dead: bool) -> None:
    cluster, leader, (follower, other) = joinable()
    if dead:
        cluster.kill(follower)

    server = from_elsewhere(cluster, leader, follower, for_ms=3_000)
    assert (cluster.process(leader).endpoints[f"{follower}#1"] == ELSEWHERE) is dead
    assert bool(server.dropped["copy"])

    # The other node does not hear the follower anyway, so it can't know whether that has moved.
    from_elsewhere(cluster, other, follower, for_ms=3_000)
    assert cluster.process(other).endpoints[f"{follower}#1"] != ELSEWHERE
