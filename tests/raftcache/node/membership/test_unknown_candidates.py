"""A lagging voter must be able to answer candidates and leaders that it does not know."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster, new_host
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.node.membership.peers import CALLER_MS, CALLERS_MAX
from raftcache.node.server import Server
from raftcache.protocol.peer import PeerFrame, encode_peer_frame
from tests.support.simulated_nodes import SNAPPY, count_snapshot_bytes, fill

from .changes import administer, configuration, endpoints, joinable, settle


def replaced(*, snapshots: bool = False) -> tuple[SimulatedCluster, str, str, str]:
    """Return a cluster in which one voter missed the replacement of another.

    Also return the new node, that voter and the third. All three are stopped.
    """
    cluster, leader, (gone, asleep) = joinable(profile=SNAPPY) if snapshots else joinable()
    cluster.kill(asleep)
    successor = new_host(cluster)
    cluster.start(successor.node_id)
    fields = {"to": successor.node_id, **endpoints(successor)}
    assert administer(cluster, leader, "member_replace", id=gone, **fields)["ok"]
    assert settle(cluster) == sorted([f"{leader}#1", f"{asleep}#1", f"{successor.node_id}#2"])
    cluster.kill(gone)
    if snapshots:
        fill(cluster, leader, 40)
    cluster.elect()
    for name in (leader, successor.node_id):
        cluster.kill(name)
    return cluster, successor.node_id, asleep, leader


def test_a_voter_that_lags_can_give_its_vote_to_a_candidate_it_does_not_know() -> None:
    """Thesis §4.1."""
    cluster, newcomer, asleep, _ = replaced()
    cluster.start(newcomer)
    cluster.start(asleep)
    assert configuration(cluster, asleep).member(f"{newcomer}#2") is None

    cluster.run_until(lambda: cluster.leader() == newcomer)

    assert cluster.ask(asleep, "set", key=b"a", value=b"1")["ok"]
    assert configuration(cluster, asleep) == configuration(cluster, newcomer)


def test_a_voter_that_lags_follows_a_leader_it_does_not_know_and_gets_its_snapshot() -> None:
    cluster, newcomer, asleep, third = replaced(snapshots=True)
    sent = count_snapshot_bytes(cluster)
    cluster.start(third)
    cluster.start(newcomer)
    if cluster.elect() == third:
        cluster.process(third).server.raft.transfer_leadership(f"{newcomer}#2")
        cluster.run_until(lambda: cluster.leader() == newcomer)
    cluster.start(asleep)
    cluster.kill(third)

    cluster.run_until(lambda: bool(sent[newcomer, asleep]))
    cluster.elect()

    assert cluster.ask(asleep, "set", key=b"a", value=b"1")["ok"]
    assert configuration(cluster, asleep) == configuration(cluster, newcomer)


def frame_of(source: str, reply_to: str) -> bytes:
    return encode_peer_frame(PeerFrame(CLUSTER_ID, source, "n1#1", [], reply_to=reply_to))


def heard(*frames: bytes) -> tuple[Server, dict[str, str]]:
    """Return a node that has received these frames, and its connections."""
    cluster, _, _ = joinable()
    server = cluster.process("n1").server
    for frame in frames:
        server.on_peer_frame(frame)
    cluster.run_ms(100)
    return server, dict(cluster.process("n1").endpoints)


KNOWN = {"n2#1": "tcp://127.0.0.1:7502", "n3#1": "tcp://127.0.0.1:7503"}
ELSEWHERE = "tcp://127.0.0.1:7777"


def test_node_connects_to_the_reply_address_of_a_newer_incarnation() -> None:
    assert heard(frame_of("n4#2", ELSEWHERE))[1] == {**KNOWN, "n4#2": ELSEWHERE}


@pytest.mark.parametrize("source", ["n1#1", "n2#1", "n2#0", "n9#1", "n9", ""])
def test_reply_address_of_any_other_sender_is_ignored(source: str) -> None:
    assert heard(frame_of(source, ELSEWHERE))[1] == KNOWN


@pytest.mark.parametrize(
    "reply_to",
    [
        "ipc:///tmp/x",
        "tcp://h:99999",
        "tcp://h:1;tcp://h:2",
        "tcp://" + "h" * 254 + ":1",
        "tcp://*:1",
        "\0",
    ],
)
def test_invalid_reply_address_is_counted_as_malformed(reply_to: str) -> None:
    server, endpoints = heard(frame_of("n4#2", reply_to))

    assert endpoints == KNOWN
    assert server.dropped == {"malformed": 1}


def test_connections_to_unknown_senders_are_bounded() -> None:
    frames = [frame_of(f"n4#{number + 2}", ELSEWHERE) for number in range(CALLERS_MAX + 5)]

    server, endpoints = heard(*frames)

    assert len(endpoints) == len(KNOWN) + CALLERS_MAX
    assert server.dropped == {"stranger": 5}


def test_silent_unknown_sender_is_forgotten() -> None:
    cluster, _, _ = joinable()
    process = cluster.process("n1")
    process.server.on_peer_frame(frame_of("n4#2", ELSEWHERE))
    cluster.run_ms(CALLER_MS - 100)
    before = dict(process.endpoints)
    cluster.run_ms(200)
    after = dict(process.endpoints)
    process.server.on_peer_frame(frame_of("n4#2", "tcp://127.0.0.1:7778"))
    cluster.run_ms(100)

    assert before == {**KNOWN, "n4#2": ELSEWHERE}
    assert after == KNOWN
    assert process.endpoints == {**KNOWN, "n4#2": "tcp://127.0.0.1:7778"}
