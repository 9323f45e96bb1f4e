"""Faults of the links between nodes: partitions of every shape, loss, delay and reordering."""

from collections.abc import Callable
from functools import partial
from itertools import pairwise, permutations
from random import Random

import msgspec

from raftcache.protocol.peer import PeerFrame, encode_peer_frame
from raftcache.raft.messages import AppendEntries, RequestVote, TimeoutNow

from ..invariants.elections import OTHER_CLUSTER_TERM
from ..world.calls import peer_frame
from ..world.network import Links, links_between
from .injector import FaultInjector

MESSAGES = (
    "PreVote",
    "PreVoteResponse",
    "RequestVote",
    "RequestVoteResponse",
    "AppendEntries",
    "AppendEntriesResponse",
    "InstallSnapshot",
    "InstallSnapshotResponse",
    "TimeoutNow",
    "ReadIndex",
    "ReadIndexResponse",
)


def drop_outgoing(names: list[str]) -> Links:
    """The first node hears all others, and none of them hears it."""
    return links_between(names[:1], names[1:])


def drop_incoming(names: list[str]) -> Links:
    """All nodes hear the first node, and it hears none of them."""
    return links_between(names[1:], names[:1])


def one_way(names: list[str]) -> Links:
    """The second node does not hear the first one."""
    return {(names[0], names[1])}


def halves(names: list[str]) -> Links:
    """A majority and a minority."""
    half = len(names) // 2
    return links_between(names[:half], names[half:], both_ways=True)


def bridge(names: list[str]) -> Links:
    """Two groups that only the first node can reach both."""
    return halves(names[1:][::-1])


def ring(names: list[str]) -> Links:
    """Each node reaches only its neighbours in a ring; with three nodes, in a chain."""
    seen = {frozenset(pair) for pair in pairwise(names)}
    if len(names) > 3:
        seen.add(frozenset((names[-1], names[0])))
    return {pair for pair in permutations(names, 2) if frozenset(pair) not in seen}


def isolate_all(names: list[str]) -> Links:
    """No node reaches another one."""
    return set(permutations(names, 2))


def partition(shape: Callable[[list[str]], Links], faults: FaultInjector, random: Random) -> bool:
    """Cut links in a certain shape, often around the leader.

    ``shape`` returns the links to cut, given the names of the nodes in random order.
    """
    names = list(faults.cluster.names)
    if len(names) < 2:
        return False
    random.shuffle(names)
    leader = faults.cluster.leader()
    if leader is not None and random.random() < 0.4:
        names.remove(leader)
        names.insert(0, leader)
    faults.target = names[0]
    links = shape(names)
    faults.cut(random, links)
    return bool(links)


def cut_random_links(faults: FaultInjector, random: Random) -> bool:
    """Cut any set of directed links."""
    links = {pair for pair in permutations(faults.cluster.names, 2) if random.random() < 0.4}
    faults.cut(random, links)
    return bool(links)


def unreliable_network(faults: FaultInjector, random: Random) -> None:
    """Lose, duplicate and reorder many messages for a while."""
    network = faults.cluster.network
    network.profile = msgspec.structs.replace(
        network.profile,
        loss=random.choice((0, 100, 300)),
        duplicate=random.choice((0, 200, 500)),
        reorder=random.choice((0, 300, 700)),
        late_us=random.choice((2_000, 20_000, 200_000)),
    )
    faults.at_end(random, partial(setattr, network, "profile", faults.cluster.profile))


def drop_message_type(faults: FaultInjector, random: Random) -> bool:
    """Lose every frame with a certain type of message, from one node or from all."""
    network = faults.cluster.network
    names = faults.cluster.names
    if network.blocks is not None:
        return False
    kind = random.choice(MESSAGES)
    source = random.choice([*names, None])
    faults.cluster.note(f"{kind} of {source or 'all'} is lost")

    def is_lost(sender: str, _target: str, data: bytes) -> bool:
        return source in (None, sender) and _has(data, kind)

    network.blocks = is_lost
    faults.at_end(random, partial(setattr, network, "blocks", None))
    return True


def delay_message_type(faults: FaultInjector, random: Random) -> bool:
    """Delay frames with certain types of messages, so that later messages overtake them."""
    network = faults.cluster.network
    if network.delays is not None:
        return False
    kind = random.choice(MESSAGES)
    late_us = random.choice((20_000, 150_000, 400_000))
    faults.cluster.note(f"{kind} is late by up to {late_us} us")

    def delay_us(_target: str, data: bytes) -> int:
        return random.randint(1, late_us) if _has(data, kind) and random.random() < 0.7 else 0

    network.delays = delay_us
    faults.at_end(random, partial(setattr, network, "delays", None))
    return True


def _has(data: bytes, kind: str) -> bool:
    return any(type(message).__name__ == kind for message in peer_frame(data).messages)


def other_cluster(faults: FaultInjector, random: Random) -> bool:
    """Connect a node to one of another cluster with the same names."""
    running = faults.cluster.running
    if len(running) < 2:
        return False
    source, target = random.sample(running, 2)
    sender, receiver = source.server.server_id, target.server.server_id
    log = target.server.raft.state.log
    term = OTHER_CLUSTER_TERM + random.randrange(10)
    message = random.choice(
        (
            AppendEntries(sender, receiver, term, log.last_index, log.last_term, (), 0),
            RequestVote(sender, receiver, term, log.last_index + 9, log.last_term, True),
            TimeoutNow(sender, receiver, target.server.raft.current_term),
        )
    )
    frame = PeerFrame("f" * 32, sender, receiver, [message])
    target.on_peer_frame(encode_peer_frame(frame))
    return True
