"""Snapshots, in scenarios like those of Raft course labs.

Every server compacts its log every ten entries, so a server that misses a few commands needs a
snapshot. After each step the network checks that all servers have applied the same entries.
"""

from random import Random

import pytest

from .labs import (
    OPTIONS,
    Compacting,
    agree,
    assert_compacted,
    cut_off,
    one_leader,
    others,
    reconnect,
    snapshots_sent,
)
from .network import Network


def cluster(*, seed: int = 1) -> Compacting:
    return Compacting(3, seed=seed, options=OPTIONS)


def recover_all(network: Network, last: bytes, *, commands: int) -> None:
    """Restore everything, agree once more, and check that no command is missing or repeated."""
    network.filter = lambda _message: True
    network.heal()
    for name in sorted(network.dead):
        network.restart(name)
    agree(network, last, on=3)
    histories = {tuple(network.data_applied(name)) for name in network.servers}
    assert len(histories) == 1
    # A command that timed out was proposed again, so it may appear twice.
    assert len(set(histories.pop())) == commands + 1


def fill(network: Network, words: str, *, on: int) -> int:
    """Agree on enough commands that every server which takes part compacts; return how many."""
    count = Compacting.EVERY + 2
    for number in range(count):
        agree(network, f"{words} {number}".encode(), on=on)
    return count


def test_no_snapshot_is_sent_if_no_follower_lags() -> None:
    network = cluster()

    commands = sum(fill(network, f"round {number}", on=3) for number in range(5))

    assert snapshots_sent(network) == 0
    assert all(server.raft.state.log.base_index >= 40 for server in network.servers.values())
    assert_compacted(network)
    recover_all(network, b"end", commands=commands)


@pytest.mark.parametrize("loss", [0.0, 0.1])
@pytest.mark.parametrize("seed", range(2))
def test_partitioned_server_gets_a_snapshot(seed: int, loss: float) -> None:
    network = cluster(seed=seed)
    random = Random(seed)
    network.filter = lambda _message: random.random() >= loss
    commands = 0
    for number in range(6):
        leader = one_leader(network)
        away = leader if number % 3 == 2 else others(network, leader)[number % 2]
        cut_off(network, away)
        before = snapshots_sent(network)

        commands += fill(network, f"round {number}", on=2)
        reconnect(network, away)
        agree(network, b"together %d" % number, on=3)
        commands += 1

        assert snapshots_sent(network) > before
        assert_compacted(network)
    recover_all(network, b"end", commands=commands)


@pytest.mark.parametrize("loss", [0.0, 0.1])
@pytest.mark.parametrize("seed", range(2))
def test_crashed_server_gets_a_snapshot(seed: int, loss: float) -> None:
    network = cluster(seed=seed)
    random = Random(seed)
    network.filter = lambda _message: random.random() >= loss
    commands = 0
    for number in range(6):
        leader = one_leader(network)
        dies = leader if number % 3 == 2 else others(network, leader)[number % 2]
        network.crash(dies, units_kept=random.randrange(3))
        before = snapshots_sent(network)

        commands += fill(network, f"round {number}", on=2)
        network.restart(dies)
        agree(network, b"together %d" % number, on=3)
        commands += 1

        assert snapshots_sent(network) > before
        assert_compacted(network)
    recover_all(network, b"end", commands=commands)


def test_entries_after_a_snapshot_survive_two_restarts() -> None:
    network = cluster()
    commands = fill(network, "first", on=3)
    for word in (b"second", b"third"):
        for name in sorted(network.servers):
            network.crash(name)
        for name in sorted(network.dead):
            network.restart(name)
        agree(network, word, on=3)
        commands += 1

    recover_all(network, b"end", commands=commands)
    assert network.data_applied("n1")[-3:] == [b"second", b"third", b"end"]


@pytest.mark.parametrize("seed", range(4))
def test_snapshots_are_doubled_delayed_and_out_of_order(seed: int) -> None:
    network = cluster(seed=seed)
    random = Random(seed)
    agree(network, b"0", on=3)
    leader = one_leader(network)
    away = others(network, leader)[0]
    commands = 1
    for number in range(4):
        cut_off(network, away)
        commands += fill(network, f"round {number}", on=2)
        reconnect(network, away)
        for _ in range(3 * OPTIONS.heartbeat_ticks):
            shuffled_tick(network, random)
    recover_all(network, b"end", commands=commands)


def shuffled_tick(network: Network, random: Random) -> None:
    """Let a tick pass; then messages arrive in any order, some twice, and some not yet."""
    for _name, server in sorted(network.servers.items()):
        server.work(lambda raft: raft.tick())
        server.send_snapshots()
    for _ in range(30):
        busy = [one for one in network.servers.values() if one.disk.queue or one.arrived]
        if busy and random.random() < 0.5:
            server = random.choice(busy)
            if server.arrived and (not server.disk.queue or random.random() < 0.5):
                server.install_arrived()
            else:
                server.persist_one()
        elif network.in_flight:
            position = random.randrange(len(network.in_flight))
            if random.random() < 0.3:
                network.in_flight.append(network.in_flight[position])
            network.deliver(position)
    network.check()
