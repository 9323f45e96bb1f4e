"""Elections and agreement, in scenarios like those of Raft course labs."""

from random import Random

import pytest

from raftcache.raft.messages import AppendEntries, Message, RequestVote
from tests.support.effort import thinned

from .labs import (
    OPTIONS,
    TIMEOUT,
    agree,
    cluster,
    cut_off,
    entries_sent,
    one_leader,
    others,
    reconnect,
)


@pytest.mark.parametrize("seed", thinned(range(3)))
def test_leader_is_elected_repeatedly_with_three_of_seven_disconnected(seed: int) -> None:
    network = cluster(7, seed=seed)
    random = Random(seed)
    one_leader(network)
    for _ in range(8):
        away = random.sample(sorted(network.servers), 3)
        cut_off(network, *away)
        one_leader(network)
        reconnect(network, *away)
    one_leader(network)


def test_each_command_is_sent_once_to_each_follower() -> None:
    network = cluster(3)
    leader = network.elect()
    network.sent.clear()

    for number in range(10):
        network.propose(leader, bytes([number]) * 5_000)
        network.settle()
        network.tick()  # Servers outside the fast quorum get their entries now.
        network.settle()

    sent = sum(len(entry.data) for message in entries_sent(network) for entry in message.entries)
    assert sent == 2 * 10 * 5_000


def test_few_messages_for_many_commands() -> None:
    network = cluster(3)
    leader = network.elect()
    network.sent.clear()

    network.servers[leader].work(
        *[lambda raft, data=bytes([number]): raft.propose(data) for number in range(50)]
    )
    network.settle()

    assert len(list(entries_sent(network))) <= 4
    assert [len(network.data_applied(name)) for name in network.servers].count(50) >= 1


def test_an_idle_cluster_sends_heartbeats_alone() -> None:
    network = cluster(3)
    network.elect()
    network.tick(5)
    network.sent.clear()

    network.tick(10 * OPTIONS.heartbeat_ticks)

    requests = [message for message in network.sent if isinstance(message, AppendEntries)]
    assert len(requests) == 2 * 10
    assert not list(entries_sent(network))


def test_agreement_stops_without_a_majority_and_resumes_with_one() -> None:
    network = cluster(5)
    agree(network, b"before", on=5)
    leader = network.leader()
    assert leader is not None
    away = others(network, leader)[:3]

    cut_off(network, *away)
    network.propose(leader, b"too few")
    network.tick(3 * TIMEOUT)
    assert not any(b"too few" in network.data_applied(name) for name in network.servers)

    reconnect(network, *network.servers)
    agree(network, b"after", on=5)
    assert len({tuple(network.data_applied(name)) for name in network.servers}) == 1


def test_idle_cluster_sends_only_one_round_of_vote_requests() -> None:
    network = cluster(3)
    votes: list[Message] = []
    network.elect()
    network.tick(20 * TIMEOUT)
    votes += [message for message in network.sent if isinstance(message, RequestVote)]

    assert len(votes) == 2
