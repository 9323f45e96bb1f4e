"""Helpers for tests of whole nodes in the simulator."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM, Profile
from orchestrator.verification.simulation.world.calls import SimulatedCall, peer_frame
from orchestrator.verification.simulation.world.network import isolated
from raftcache.node.scheduler import Task
from raftcache.protocol.peer import PeerFrame
from raftcache.store.model.commands import COMMAND_VERSION

FrameTest = Callable[[str, str, PeerFrame], bool]


def elected(
    seed: int = 1, profile: Profile = CALM, *, capacity_bytes: int | None = None
) -> tuple[SimulatedCluster, str, list[str]]:
    """Return a cluster that has elected its leader, the leader, and the others."""
    cluster = SimulatedCluster(seed, profile)
    if capacity_bytes:
        for host in cluster.hosts.values():
            host.capacity_bytes = host.disk.capacity_bytes = capacity_bytes
    leader = cluster.up().elect()
    return cluster, leader, [name for name in cluster.names if name != leader]


def isolate(cluster: SimulatedCluster, name: str) -> None:
    """Cut a node off from all others; its clients still reach it."""
    cluster.note(f"{name} is cut off")
    cluster.network.cut(isolated([name, *(other for other in cluster.names if other != name)]))


def count_snapshot_bytes(cluster: SimulatedCluster) -> Counter[tuple[str, str]]:
    """Count the bytes of snapshots that are sent from now on, by source and target."""
    sent: Counter[tuple[str, str]] = Counter()
    send = cluster.network.send

    def count(source: str, target: str, data: bytes, *, bulk: bool = False) -> None:
        sent[source, target] += sum(len(chunk.data) for chunk in peer_frame(data).chunks)
        send(source, target, data, bulk=bulk)

    cluster.network.send = count
    return sent


def count_tasks(cluster: SimulatedCluster, name: str) -> Counter[Task]:
    """Return a counter of the tasks that a node runs from now on."""
    counts, actions = Counter(), cluster.process(name).server.scheduler.actions
    for task, action in actions.items():
        actions[task] = lambda task=task, action=action: (counts.update([task]), action())
    return counts


def lose(cluster: SimulatedCluster, test: FrameTest) -> None:
    """Lose each frame for which ``test`` (source, target, frame) is true."""
    cluster.network.blocks = lambda source, target, data: test(source, target, peer_frame(data))


def keep_copies(
    cluster: SimulatedCluster, test: FrameTest, *, lost: bool = False
) -> list[tuple[str, str, bytes]]:
    """Copy each frame for which ``test`` is true, and let it pass or not; return the list."""
    copies: list[tuple[str, str, bytes]] = []

    def look(source: str, target: str, data: bytes) -> bool:
        if test(source, target, peer_frame(data)):
            copies.append((source, target, data))
            return lost
        return False

    cluster.network.blocks = look
    return copies


def unanswered_calls(cluster: SimulatedCluster) -> list[SimulatedCall]:
    return [call for call in cluster.calls.values() if not call.done]


def commit_index(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.raft.state.commit_index


def counter(cluster: SimulatedCluster, node: str, key: bytes = b"hits") -> bytes | None:
    """Return a key's value, read linearizably."""
    value = cluster.ask(node, "get", key=key)["value"]
    assert value is None or isinstance(value, bytes)
    return value


SNAPPY = Profile(snapshot_log_bytes=1_700, tail_bytes=0, slice_bytes=512, chunk_bytes=512)
"""A snapshot every ten writes or so, in pieces, and no log in memory behind it."""


def fill(cluster: SimulatedCluster, node: str, count: int, *, size: int = 100) -> None:
    """Write ``count`` keys, one entry of the log each."""
    for number in range(count):
        reply = cluster.ask(node, "set", key=b"key-%d" % (number % 10), value=b"x" * size)
        assert reply["ok"], reply


def base_index(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.raft.state.log.base_index


def left_behind(
    seed: int = 1, profile: Profile = SNAPPY, *, writes: int = 40
) -> tuple[SimulatedCluster, str, str, str]:
    """Return a cluster, its leader, a follower, and a stopped node that needs a snapshot."""
    cluster, leader, (other, behind) = elected(seed, profile)
    fill(cluster, leader, 3)
    cluster.kill(behind)
    fill(cluster, leader, writes)
    cluster.run_until(lambda: base_index(cluster, leader) > 10, within_ms=20_000)
    return cluster, leader, other, behind


def elections(cluster: SimulatedCluster) -> int:
    """Return how often any node has stood for election."""
    return sum(
        count for (_, kind), count in cluster.published.items() if kind == "election_started"
    )


def snapshot_size(cluster: SimulatedCluster, name: str) -> int:
    """Return the length of the newest snapshot of a node."""
    keeper = cluster.process(name).server.snapshots
    return keeper.snapshots.newest.size_bytes


def ready(seed: int = 1, profile: Profile = CALM) -> tuple[SimulatedCluster, str, list[str]]:
    """Return a cluster at the newest version, its leader and the others."""
    cluster, leader, others = elected(seed, profile)
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    return cluster, leader, others


def versions(cluster: SimulatedCluster) -> set[int]:
    return {process.server.store.command_version for process in cluster.running}


def caught_up(cluster: SimulatedCluster, *, within_ms: int = 20_000) -> None:
    """Wait until all running nodes have caught up, and check that their states are equal."""
    cluster.elect(within_ms=within_ms)
    assert len(set(cluster.digests().values())) == 1


def configure(cluster: SimulatedCluster, name: str, **settings: Any) -> None:
    server = cluster.process(name).server
    server.limits = msgspec.structs.replace(server.limits, **settings)


def sizes(cluster: SimulatedCluster) -> set[tuple[int, int] | None]:
    return {process.server.store.keyspace.history_size for process in cluster.running}


def pause_disk(cluster: SimulatedCluster, name: str) -> None:
    cluster.process(name).writer.paused = True


def resume_disk(cluster: SimulatedCluster, name: str) -> None:
    cluster.process(name).writer.resume()


def alarms(cluster: SimulatedCluster, name: str) -> list[str]:
    return [alarm.partition(":")[0] for alarm in cluster.ask(name, "status")["alarms"]]


def open_session(cluster: SimulatedCluster, node: str, ttl_ms: int = 60_000) -> int:
    """Open a session at any node."""
    session = ask_with_retries(cluster, node, {"op": "session_open", "ttl_ms": ttl_ms})["session"]
    assert isinstance(session, int)
    return session


def ask_with_retries(
    cluster: SimulatedCluster, node: str, request: dict[str, Any]
) -> dict[str, Any]:
    """Repeat a request while it fails with `timeout` or `no_leader`."""
    for _ in range(20):
        reply = cluster.ask(node, **request)
        if reply.get("error") not in {"timeout", "no_leader"}:
            return reply
    pytest.fail(f"no answer: {reply}")
