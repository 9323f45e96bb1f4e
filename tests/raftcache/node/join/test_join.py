"""Joining with an empty directory: new nodes, lost disks and in-memory nodes."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import (
    SimulatedCluster,
    new_host,
    wipe,
)
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.world.process import Process
from raftcache.errors import StateLost
from raftcache.protocol.join import JoinRequest, encode_join_frame
from tests.raftcache.node.membership.changes import (
    add,
    administer,
    configuration,
    joinable,
    new_member,
    settle,
)
from tests.support.simulated_nodes import SNAPPY, base_index, commit_index, elected, fill

MEMORY = Profile(durability="memory")


def test_node_that_was_not_added_waits_and_reports_why() -> None:
    cluster, leader, _ = joinable()
    member = new_host(cluster)

    cluster.start(member.node_id)
    cluster.run_ms(3_000)

    status = cluster.ask(member.node_id, "status")
    assert status["role"] == "joining"
    assert "no member n4: add it" in status["joining"]["message"]
    assert cluster.ask(member.node_id, "get", key=b"k")["error"] == "no_leader"
    assert len(configuration(cluster, leader).members) == 3


def test_a_node_may_be_started_before_it_is_added() -> None:
    cluster, leader, _ = joinable()
    member = new_host(cluster)
    cluster.start(member.node_id)
    cluster.run_ms(1_000)

    reply = administer(cluster, leader, "member_change", add=[new_member(member)])

    assert reply["ok"], reply
    assert settle(cluster) == ["n1#1", "n2#1", "n3#1", "n4#2"]


def test_a_leader_that_lost_its_disk_comes_back_too() -> None:
    cluster, leader, _ = joinable()
    fill(cluster, leader, 20)
    cluster.kill(leader)
    wipe(cluster, leader)

    cluster.start(leader)

    cluster.run_until(lambda: cluster.process(leader).is_open)
    settle(cluster)
    cluster.elect()
    assert cluster.process(leader).server.server_id == f"{leader}#2"


def test_node_without_state_or_join_addresses_does_not_start() -> None:
    cluster, _, (lost, _) = elected()
    cluster.kill(lost)
    wipe(cluster, lost)

    with pytest.raises(StateLost, match="holds no state of a node"):
        cluster.start(lost)


def test_node_with_os_durability_rejoins_as_new_incarnation_after_reboot() -> None:
    """Under ``os`` the last vote may be lost with the host's cache."""
    cluster, leader, (lost, _) = joinable(profile=Profile(durability="os"))
    fill(cluster, leader, 20)
    cluster.kill(lost, power=True)
    cluster.hosts[lost].boot_id = "another"

    cluster.start(lost)

    cluster.run_until(lambda: cluster.process(lost).is_open)
    settle(cluster)
    cluster.elect()
    assert cluster.process(lost).server.server_id == f"{lost}#2"


def test_node_with_os_durability_keeps_its_incarnation_after_a_kill() -> None:
    cluster, leader, (killed, _) = joinable(profile=Profile(durability="os"))
    fill(cluster, leader, 20)
    cluster.kill(killed)

    cluster.start(killed)

    assert cluster.process(killed).server.server_id == f"{killed}#1"
    cluster.elect()


@pytest.mark.slow
def test_state_loss_on_a_majority_blocks_joins_and_raises_alarms() -> None:
    cluster, leader, (first, second) = joinable()
    fill(cluster, leader, 5)
    for name in (first, second):
        cluster.kill(name)
        wipe(cluster, name)

    for name in (first, second):
        cluster.start(name)
    cluster.run_ms(10_000)

    for name in cluster.names:
        (alarm,) = cluster.ask(name, "status")["alarms"]
        assert alarm.startswith("data_is_gone: "), alarm
        assert f"{min(first, second)}, {max(first, second)} lost their state" in alarm
    assert [process.name for process in cluster.running] == [leader]


def test_state_loss_on_all_nodes_raises_alarms() -> None:
    cluster, _, _ = joinable()
    for name in cluster.names:
        cluster.kill(name)
        wipe(cluster, name)

    cluster.up()
    cluster.run_ms(5_000)

    for name in cluster.names:
        (alarm,) = cluster.ask(name, "status")["alarms"]
        assert "n1, n2, n3 lost their state" in alarm


def test_two_processes_never_share_an_incarnation() -> None:
    cluster, leader, _ = joinable()
    name = add(cluster, leader)
    cluster.run_until(lambda: cluster.process(name).is_open)
    first = cluster.process(name).server.server_id
    cluster.kill(name)
    wipe(cluster, name)

    cluster.start(name)

    cluster.run_until(lambda: cluster.process(name).is_open)
    assert cluster.process(name).server.server_id > first
    settle(cluster)
    cluster.elect()


def test_name_of_a_running_member_is_not_given_to_another_process() -> None:
    cluster, leader, (alive, _) = joinable()
    member, about = cluster.hosts[alive].member, cluster.process(alive).server.info
    impostor = JoinRequest(
        about.cluster_id, alive, 0, "f" * 32, member.peer_endpoint, member.client_endpoint
    )

    for _ in range(10):
        cluster.process(leader).on_peer_frame(encode_join_frame(impostor))
        cluster.run_ms(100)

    assert all(member.incarnation == 1 for member in configuration(cluster, leader).members)
    cluster.kill(alive)
    cluster.run_ms(2_000)
    cluster.process(leader).on_peer_frame(encode_join_frame(impostor))
    cluster.run_ms(100)
    assert max(one.incarnation for one in configuration(cluster, leader).members) == 2


def has_joined(cluster: SimulatedCluster, name: str) -> None:
    """Wait until a node has joined."""
    cluster.run_until(lambda: cluster.process(name).is_open)


@pytest.mark.parametrize("profile", [MEMORY, Profile(durability="fsync")])
def test_a_learner_gets_a_snapshot_when_the_log_is_gone(profile: Profile) -> None:
    cluster, leader, _ = joinable(profile=_snappy(profile))
    fill(cluster, leader, 60)
    cluster.run_until(lambda: base_index(cluster, leader) > 10)

    name = add(cluster, leader)

    settle(cluster)
    cluster.elect()
    assert base_index(cluster, name) > 10
    assert len(set(cluster.digests().values())) == 1


def test_in_memory_nodes_rejoin_during_a_rolling_restart() -> None:
    cluster, leader, _ = joinable(profile=MEMORY)
    fill(cluster, leader, 20)

    for name in cluster.names:
        cluster.kill(name)
        cluster.start(name)
        has_joined(cluster, name)
        settle(cluster)
        cluster.elect()

    found = [cluster.process(name).server.server_id for name in cluster.names]
    assert found == ["n1#2", "n2#3", "n3#4"]
    assert len(set(cluster.digests().values())) == 1
    assert commit_index(cluster, "n1") > 20


def test_in_memory_cluster_reports_data_loss_after_all_nodes_stop() -> None:
    cluster, leader, _ = joinable(profile=MEMORY)
    fill(cluster, leader, 5)
    for name in cluster.names:
        cluster.kill(name)

    cluster.up()
    cluster.run_ms(3_000)

    assert cluster.running == []
    assert "data_is_gone" in cluster.ask("n1", "status")["alarms"][0]


@pytest.mark.slow
@pytest.mark.parametrize("power", [pytest.param(False, marks=pytest.mark.slow), True])
def test_join_resumes_after_a_crash_at_any_step(*, power: bool) -> None:
    steps = 0
    while join_and_die(steps, power=power):
        steps += 1

    assert steps > 8, "there were steps to die at"


def join_and_die(step: int, *, power: bool) -> bool:
    """Crash a joining node before this disk change and restart it; return whether it crashed."""
    cluster, leader, (lost, _) = joinable()
    fill(cluster, leader, 5)
    cluster.kill(lost)
    wipe(cluster, lost)
    joining = cluster.start(lost)
    dying = DieAtChange(joining, step)
    cluster.run_until(lambda: dying.has_died or joining.is_open)
    joining.crashes_at = None
    if dying.has_died:
        if power:
            cluster.cut_power(lost)
        joining = cluster.start(lost)
        cluster.run_until(lambda: joining.is_open)
    found = settle(cluster)
    cluster.elect()
    assert len(found) == 3, found
    assert joining.server.server_id in found
    return dying.has_died


class DieAtChange:
    """Lets a process die before the change to its disk with this number, from 0."""

    def __init__(self, process: Process, number: int) -> None:
        self._left = number
        self.has_died = False
        process.crashes_at = self

    def __call__(self, place: str) -> bool:
        if place.startswith("disk "):
            self.has_died = self._left == 0
            self._left -= 1
        return self.has_died


def _snappy(profile: Profile) -> Profile:
    return msgspec.structs.replace(SNAPPY, durability=profile.durability)
