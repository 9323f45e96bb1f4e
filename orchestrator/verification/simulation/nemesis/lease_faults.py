"""Faults that elect another leader within milliseconds, while the present one has a read lease.

An election timeout is much longer than a lease, so other faults seldom do that.
"""

from functools import partial
from random import Random

from raftcache.raft.messages import RequestVote, TimeoutNow

from ..world.calls import peer_frame
from ..world.network import isolated
from .injector import FaultInjector
from .link_faults import drop_outgoing

READS = 20
READ_PAUSE_US = 4_000
LATE_US = 50_000
"""How late a leader hears of the election that it has asked for."""


def suspect_leader(faults: FaultInjector, random: Random) -> bool:
    """Cut off or pause a leader that answers reads, and tell all others that it has ended."""
    leader = faults.cluster.leader()
    if leader is None:
        return False
    _keep_reading(faults, leader, 0)
    faults.after(random.randint(0, 20_000), partial(_report_as_gone, faults, random, leader))
    return True


def _report_as_gone(faults: FaultInjector, random: Random, leader: str) -> None:
    cluster = faults.cluster
    if cluster.leader() != leader or cluster.process(leader).paused:
        return
    others = [process for process in cluster.running if process.name != leader]
    if random.random() < 0.3:
        faults.pause(random, leader)
    else:
        names = [leader, *(name for name in cluster.names if name != leader)]
        faults.cut(random, random.choice((isolated, drop_outgoing))(names))
    cluster.note(f"all take {leader} for gone")
    server_id = cluster.process(leader).server.server_id
    for process in others:
        if cluster.profile.durability != "memory" and random.random() < 0.25:
            cluster.kill(process.name)  # It forgets what it has promised.
            faults.after(random.randint(100, 1_000), partial(faults.start, process.name))
        else:
            faults.after(random.randint(0, 2_000), partial(process.on_peer_gone, server_id))


def late_transfer(faults: FaultInjector, random: Random) -> bool:
    """Let TimeoutNow arrive late, often after the transfer was given up, and during reads."""
    cluster, network = faults.cluster, faults.cluster.network
    leader = cluster.leader()
    if leader is None or len(cluster.names) == 1 or network.delays is not None:
        return False
    late_us = random.choice((1_000, 200_000, 300_000))

    def delay_us(target: str, data: bytes) -> int:
        kinds = set(map(type, peer_frame(data).messages))
        if TimeoutNow in kinds:
            return late_us
        return LATE_US if target == leader and RequestVote in kinds else 0

    network.delays = delay_us
    faults.after(late_us + LATE_US, partial(setattr, network, "delays", None))
    target = random.choice([name for name in cluster.names if name != leader])
    cluster.request(leader, "get", key="register-0", timeout_ms=300)
    cluster.request(leader, "leader_transfer", admin=True, to=target, timeout_ms=1_000)
    _keep_reading(faults, leader, max(0, late_us - 20_000))
    return True


def _keep_reading(faults: FaultInjector, name: str, first_us: int) -> None:
    read = partial(faults.cluster.request, name, "get", key="register-0", timeout_ms=300)
    for number in range(READS):
        faults.after(first_us + number * READ_PAUSE_US, read)
