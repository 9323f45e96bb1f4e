"""Random membership changes, crashes and disk losses under load."""

from random import Random
from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import (
    SimulatedCluster,
    let_join,
    new_host,
    wipe,
)
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.workload.clients import Workload
from tests.support.effort import scaled
from tests.support.simulated_nodes import isolate

from .changes import endpoints, new_member, settle

pytestmark = pytest.mark.slow

STEPS = 25
MEMBERS_MAX = 6


@pytest.mark.parametrize("seed", range(1, 1 + scaled(3)))
def test_invariants_hold_under_random_membership_changes_and_faults(seed: int) -> None:
    run(seed)


def run(seed: int) -> None:
    """Run one seed and check the invariants."""
    random = Random(f"{seed}/members")
    cluster = let_join(SimulatedCluster(seed, draw(random)).up())
    cluster.elect()
    workload = Workload(cluster, seed)
    for _ in range(STEPS):
        cluster.run_ms(random.randint(5, 700))
        disturb(cluster, random)
    workload.stop()
    cluster.heal()
    for name in cluster.names:
        if cluster.hosts[name].process is None or name not in alive(cluster):
            cluster.start(name)
    cluster.run_ms(3_000)
    found = settle(cluster, within_ms=60_000)
    for name in cluster.names:
        if f"{name}#" not in " ".join(found):
            cluster.kill(name)
    cluster.elect(within_ms=20_000)
    cluster.checks.check_all(cluster.running)
    assert len(set(cluster.digests().values())) == 1, cluster.explain("states differ")
    wrong = workload.history.errors()
    assert not wrong, cluster.explain("\n".join(wrong[:10]))
    assert any(one.outcome == "ok" for one in workload.history.operations())


def draw(random: Random) -> Profile:
    """Draw a profile in which the cluster makes progress."""
    return msgspec.structs.replace(
        Profile(),
        durability=random.choice(("fsync", "fsync", "memory")),
        loss=random.choice((0, 0, 20)),
        duplicate=random.choice((0, 50)),
        reorder=random.choice((0, 50)),
        delay_us=random.choice(((50, 500), (200, 5_000))),
        disk_us=random.choice(((50, 500), (500, 5_000))),
        detect=random.choice((0, 1000)),
        snapshot_log_bytes=random.choice((64 * 1024 * 1024, 1_000)),
        tail_bytes=random.choice((0, 4 * 1024 * 1024)),
        think_us=(0, 20_000),
    )


def alive(cluster: SimulatedCluster) -> list[str]:
    return [process.name for process in cluster.alive]


def disturb(cluster: SimulatedCluster, random: Random) -> None:
    """Inject one fault or membership change, without destroying the state of a majority."""
    names = cluster.names
    up = alive(cluster)
    for name in names:
        if name not in up and random.random() < 0.7:
            cluster.start(name)
    up = [process.name for process in cluster.running]
    if not up:
        return
    random.choice((inject_fault, inject_fault, change))(cluster, random, random.choice(up))


def inject_fault(cluster: SimulatedCluster, random: Random, name: str) -> None:
    forgets = cluster.profile.durability == "memory"
    match random.choice(("kill", "power", "lose", "cut", "heal")):
        case "kill" if not forgets or is_whole(cluster):
            cluster.kill(name)
        case "power" if not forgets:
            cluster.kill(name, power=True)
        case "lose" if is_whole(cluster):
            cluster.kill(name)
            wipe(cluster, name)
        case "cut":
            isolate(cluster, name)
        case "heal":
            cluster.heal()
        case _:
            pass


def change(cluster: SimulatedCluster, random: Random, name: str) -> None:
    """Request a membership change without waiting for the reply."""
    names = cluster.names
    asked = random.choice([process.name for process in cluster.running])
    kind = random.choice(("add", "remove", "replace"))
    op = "member_replace" if kind == "replace" else "member_change"
    fields: dict[str, Any]
    if kind == "remove":
        if len(names) <= 3:
            return
        fields = {"remove": [name]}
    elif len(names) >= MEMBERS_MAX:
        return
    elif kind == "add":
        fields = {"add": [new_member(new_host(cluster))]}
    else:
        member = new_host(cluster)
        fields = {"id": name, "to": member.node_id, **endpoints(member)}
    cluster.request(asked, op, admin=True, timeout_ms=1_000, **fields)


def is_whole(cluster: SimulatedCluster) -> bool:
    """Return whether all voters run and agree, so that one may lose its disk."""
    leader = cluster.leader()
    if leader is None or not cluster.is_settled():
        return False
    configuration = cluster.process(leader).server.raft.state.configuration
    running = {process.server.server_id for process in cluster.running}
    return not configuration.is_joint and set(configuration.voters) <= running
