"""Membership changes: nodes are added, removed and replaced, or lose their state.

One change is requested at a time, and only when every voter that lost its state has been replaced.
So at most a minority has lost its state at any time. More would lose data, as expected.
"""

from functools import partial
from random import Random
from typing import Any

from raftcache.common.text.names import name_of
from raftcache.raft.configuration import Configuration

from ..cluster import is_quiet, new_host, wipe
from .injector import FaultInjector

HOSTS_MAX = 7
VOTERS_MIN = 2
TIMEOUT_MS = 3_000


def member_add(faults: FaultInjector, random: Random) -> bool:
    """Add a node on a new host; it may ask to join before it was announced."""
    if _settled(faults) is None or len(faults.cluster.hosts) >= HOSTS_MAX:
        return False
    _add_host(faults, random)
    if faults.cluster.profile.add_two_nodes and len(faults.cluster.hosts) < HOSTS_MAX:
        _add_host(faults, random)
    return True


def member_remove(faults: FaultInjector, random: Random) -> bool:
    """Remove a voter, perhaps the leader."""
    present = _settled(faults)
    if present is None or len(present.voters) <= VOTERS_MIN:
        return False
    _request(faults, "member_change", remove=[name_of(random.choice(present.voters))])
    return True


def member_replace(faults: FaultInjector, random: Random) -> bool:
    """Replace a voter with a node on a new host."""
    present = _settled(faults)
    if present is None or len(faults.cluster.hosts) >= HOSTS_MAX:
        return False
    _add_host(faults, random, name_of(random.choice(present.voters)))
    return True


def lose_state(faults: FaultInjector, random: Random) -> bool:
    """Kill a voter and delete its disk's content: it must not vote again as the same member."""
    present = _settled(faults)
    voters_min = 5 if "member_remove" in faults.cluster.profile.faults else 3
    if present is None or len(present.voters) < voters_min:
        return False
    server_id = random.choice(present.voters)
    name, _, incarnation = server_id.partition("#")
    was_running = faults.cluster.hosts[name].is_running
    if was_running:
        faults.cluster.kill(name)
    _delete_state(faults, random, name, int(incarnation), was_running=was_running)
    faults.lost.add(server_id)
    faults.cluster.members_changed = True
    return True


def _delete_state(
    faults: FaultInjector, random: Random, name: str, incarnation: int, *, was_running: bool
) -> None:
    """Let a node lose its state: its disk, or what its promise of durability does not cover."""
    host = faults.cluster.hosts[name]
    repair = faults.repairs.pop(name, None)
    if repair is not None:
        repair()
    faults.with_older_snapshot.discard(name)
    faults.without_snapshots.discard(name)
    if host.durability == "memory" and was_running:
        return  # It was lost with the process.
    if host.durability == "os" and was_running and random.random() < 0.7:
        faults.cluster.cut_power(name)
        return
    if host.durability == "fsync":
        faults.former_files.setdefault(name, (incarnation, host.contents()))
    wipe(faults.cluster, name)


def _settled(faults: FaultInjector) -> Configuration | None:
    """Return the committed configuration if all its members have their state, and none changes."""
    cluster = faults.cluster
    present = faults.cluster.checks.configuration
    if present.voters_outgoing or faults.lost & set(present.voters) or faults.await_snapshots():
        return None
    if not is_quiet(cluster) or not set(map(name_of, present.voters)) <= set(cluster.hosts):
        return None
    last = faults.member_call
    if last is not None and not last.done:
        waited_us = cluster.scheduler.now_us - last.sent_us
        return None if waited_us < TIMEOUT_MS * 2_000 else present
    return present


def _request(faults: FaultInjector, op: str, **fields: Any) -> None:
    cluster = faults.cluster
    leader = faults.cluster.leader()
    assert leader is not None, "the members are settled, so there is a leader"
    call = cluster.request(leader, op, admin=True, timeout_ms=TIMEOUT_MS, **fields)
    call.on_answer = lambda _: cluster.record.counts.update([f"{op} {call.outcome}"])
    faults.member_call = call
    cluster.members_changed = True


def _add_host(faults: FaultInjector, random: Random, replaced: str = "") -> None:
    """Request a place for a new host, and start it soon."""
    member = new_host(faults.cluster)
    endpoints = {"peer": member.peer_endpoint, "client": member.client_endpoint}
    if replaced:
        _request(faults, "member_replace", id=replaced, to=member.node_id, **endpoints)
    else:
        _request(faults, "member_change", add=[{"id": member.node_id, **endpoints}])
    faults.after(random.randint(0, 20_000), partial(faults.start, member.node_id))
