"""Read leases in whole clusters, in virtual time: the setting, the clock, and failovers."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.world.process import Process
from raftcache.node.leadership.read_lease import NO_CLOCK, clock_id_of
from raftcache.raft import lease
from tests.support.simulated_nodes import isolate

LEASE_MS = lease.LEASE_US // 1_000


def started(mode="always", clock_ids=(1, 2, 3), **fields) -> tuple[SimulatedCluster, str]:
    """Return a cluster in which n1 leads and has a key."""
    profile = msgspec.structs.replace(CALM, read_lease=mode, delay_us=(50, 200), **fields)
    cluster = SimulatedCluster(1, profile)
    for host, clock_id in zip(cluster.hosts.values(), clock_ids, strict=True):
        host.clock_id = clock_id
    if (leader := cluster.up().elect()) != "n1":
        assert cluster.ask(leader, "leader_transfer", admin=True, to="n1")["ok"]
    assert cluster.ask(cluster.elect(), "set", key="a", value="old")["ok"]
    return cluster, cluster.elect()


def lease_reads(cluster: SimulatedCluster, leader: str, count: int = 10) -> int:
    """Read a few times; return how many of the reads needed no round."""
    before = cluster.ask(leader, "status")["metrics"]["lease_reads"]
    for _ in range(count):
        assert cluster.ask(leader, "get", key="a")["ok"]
    return cluster.ask(leader, "status")["metrics"]["lease_reads"] - before


def replace_leader(cluster: SimulatedCluster, former: str) -> None:
    """Tell the others that the leader is gone, and write a new value through its successor."""
    isolate(cluster, former)
    for process in cluster.running:
        process.on_peer_gone(cluster.process(former).server.server_id)
    cluster.run_until(lambda: cluster.leader() not in {None, former})
    assert cluster.ask(cluster.leader(), "set", key="a", value="new")["ok"]


@pytest.mark.parametrize(
    ("mode", "clock_ids", "reason"),
    [
        ("same-host", (1, 1, 1), ""),
        ("same-host", (1, 1, 2), "n3 is not known to be on the same host"),
        ("same-host", (1, NO_CLOCK, 1), "n2 has not been heard yet"),
        ("always", (1, 2, 3), ""),
        ("always", (1, 2, NO_CLOCK), "n3 has not been heard yet"),
        ("never", (1, 1, 1), "raft.read_lease is `never`"),
    ],
)
def test_setting_and_voters_decide_whether_leases_are_used(mode, clock_ids, reason) -> None:
    cluster, leader = started(mode, clock_ids)

    assert lease_reads(cluster, leader) == (0 if reason else 9)
    assert cluster.ask(leader, "status")["read_lease"] == {"enabled": not reason, "reason": reason}
    assert cluster.ask("n2", "status")["read_lease"] is None


@pytest.mark.parametrize("clock_id", [2, NO_CLOCK])
def test_leases_end_while_a_voter_is_on_another_host_or_names_no_clock(clock_id) -> None:
    cluster, leader = started("same-host", (1, 1, 1))

    for present, is_used in ((clock_id, False), (1, True)):
        cluster.kill("n3")
        cluster.hosts["n3"].clock_id = present
        cluster.up().elect()
        cluster.run_ms(100)
        assert bool(lease_reads(cluster, leader)) == is_used


def test_the_successor_of_a_dead_leader_uses_leases() -> None:
    cluster, leader = started("same-host", (1, 1, 1))
    cluster.kill(leader)

    assert lease_reads(cluster, cluster.elect()) == 9


def test_status_tells_that_a_failed_transfer_has_ended_the_leases() -> None:
    cluster, leader = started()
    state = cluster.process(leader).server.raft.state
    cluster.run_until(lambda: state.progress["n2#1"].match_index == state.log.last_index)
    cluster.pause("n2")

    assert not cluster.ask(leader, "leader_transfer", admin=True, to="n2")["ok"]

    assert lease_reads(cluster, leader) == 0
    assert "transfer" in cluster.ask(leader, "status")["read_lease"]["reason"]


@pytest.mark.parametrize("rates", [(1_000,), (1_000, 1_250)])
def test_a_wrong_report_of_a_dead_leader_elects_nobody_during_its_lease(rates) -> None:
    cluster, leader = started(clock_rates=rates, tick_ms=2, disk_us=(50, 100))
    process = cluster.process(leader)
    cluster.ask(leader, "get", key="a")
    until_us = process.server.raft.state.lease.until_us
    assert until_us > process.clock.now_us()

    replace_leader(cluster, leader)

    assert process.clock.now_us() >= until_us
    assert not cluster.ask(leader, "get", key="a", timeout_ms=20)["ok"]


def test_voters_that_restart_elect_nobody_during_the_lease() -> None:
    quick = {"tick_ms": 1, "heartbeat_ticks": 2, "election_ticks_min": 6, "election_ticks_max": 9}
    cluster, leader = started(disk_us=(50, 100), **quick)
    process = cluster.process(leader)
    cluster.ask(leader, "get", key="a")
    until_us = process.server.raft.state.lease.until_us
    cluster.pause(leader)

    cluster.kill("n2")
    cluster.kill("n3")
    cluster.up().run_until(lambda: cluster.leader() not in {None, leader})

    assert process.clock.now_us() >= until_us


def test_a_failover_ends_within_milliseconds_of_the_promises() -> None:
    cluster, leader = started(tick_ms=13, detect=1_000, detect_us=(0, 100), disk_us=(50, 100))
    cluster.ask(leader, "get", key="a")

    cluster.kill(leader)

    assert LEASE_MS - 2 <= cluster.run_until(lambda: cluster.leader() is not None) <= LEASE_MS + 3


def test_the_clock_is_read_after_the_request() -> None:
    cluster, leader = started()
    cluster.ask(leader, "get", key="a")
    counters = cluster.process(leader).server.counters

    def hold_up(process: Process, _request: object) -> None:
        if process._requests:  # An earlier turn would notice the end of the lease by itself.
            assert process.server.raft.may_read_at_once(process.clock.now_us())
            process.clock.set(jump_ms=LEASE_MS)

    cluster.watched["turn"] = [hold_up]

    assert cluster.ask(leader, "get", key="a")["ok"]
    assert counters.lease_reads == 0


def test_a_leader_that_is_paused_before_its_answer_gives_that_one_but_no_later_one() -> None:
    """The first read overlaps the write, so it may come before it."""
    cluster, leader = started()
    cluster.ask(leader, "get", key="a")
    process = cluster.process(leader)

    def pause(_process: Process, effects) -> None:
        if effects.replies:
            cluster.watched.clear()
            cluster.pause(leader)

    cluster.watched["turned"] = [pause]
    early = cluster.request(leader, "get", key="a")
    cluster.run_until(lambda: process.paused)
    replace_leader(cluster, leader)
    late = cluster.request(leader, "get", key="a", timeout_ms=20)
    cluster.run_ms(1)
    cluster.resume(leader)
    cluster.run_until(lambda: early.done and late.done)

    assert (early.reply["ok"], late.reply["ok"]) == (True, False)
    assert process.server.counters.lease_reads == 1


def test_only_processes_of_one_boot_time_namespace_and_address_share_a_clock() -> None:
    own = clock_id_of("boot", "time:[1]", "")
    others = [
        clock_id_of("other boot", "time:[1]", ""),
        clock_id_of("boot", "time:[2]", ""),
        clock_id_of("boot", "time:[1]", "tcp://10.0.0.2"),
        clock_id_of("", "", ""),
        clock_id_of("", "", ""),
    ]

    assert clock_id_of("boot", "time:[1]", "") == own
    assert len({own, NO_CLOCK, *others}) == 2 + len(others)
