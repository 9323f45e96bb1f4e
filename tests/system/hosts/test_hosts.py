"""A cluster on several hosts: cables, links and hosts fail, and no acknowledged write is lost."""

import pytest

from tests.support.shell import run_here
from tests.support.waiting import wait_until

from .network import CUT, Link
from .recorded import recorded, wait_for_more

pytestmark = pytest.mark.processes


def test_the_leader_is_unplugged_and_another_host_is_replaced(cluster, tmp_path):
    with recorded(cluster, tmp_path) as recorder:
        wait_for_more(recorder)
        first = cluster.leader()
        others = [host for host in cluster.hosts[:3] if host is not first]

        cluster.unplug(first)

        cluster.leader(others)
        wait_for_more(recorder)
        cluster.plug(first)
        wait_until(lambda: first.status().get("role") == "follower", "it follows again")

        others[0].kill()
        cluster.unplug(others[0])
        wait_for_more(recorder)
        cluster.hosts[3].start()

        wait_until(lambda: cluster.hosts[3].status().get("role") == "follower", "it has joined")
        wait_for_more(recorder)


def test_cluster_makes_progress_over_one_way_slow_and_lossy_links(cluster, tmp_path):
    with recorded(cluster, tmp_path) as recorder:
        first = cluster.leader()
        second, third = (host for host in cluster.hosts[:3] if host is not first)
        for source, target in ((second, first), (first, second)):
            cluster.switch.set_link(source.name, target.name, CUT)
            wait_for_more(recorder, 200)
            cluster.link(first, second, Link())

        cluster.link(first, second, Link(delay_ms=20, loss=0.1))
        cluster.link(second, third, Link(delay_ms=5, loss=0.2))
        wait_for_more(recorder, 200)


def test_commands_work_over_high_latency_links(cluster, tmp_path):
    """A new encrypted connection takes several round trips."""
    for host in cluster.hosts:
        cluster.switch.set_link("observer", host.name, Link(delay_ms=60))
        cluster.switch.set_link(host.name, "observer", Link(delay_ms=60))
    endpoints = ",".join(host.address for host in cluster.hosts[:3])

    saved = str(tmp_path / "saved")
    for command in (
        ["wait"],
        ["status"],
        ["set", "greeting", "hello"],
        ["transfer"],
        ["snapshot", "save", saved],
        ["remove", "n3"],
    ):
        code, _, error = run_here(*command, "--endpoints", endpoints)
        assert code == 0, (command, error)


def test_node_rejoins_after_its_host_gets_another_address(network, tmp_path):
    """The others know its name, and look it up again."""
    hosts = network.hosts[:3]
    for host in hosts:
        host.start(by_name=True)
    network.leader()
    moved = hosts[1]
    moved.kill()
    network.move(moved, "10.77.0.99")

    moved.start(by_name=True)

    wait_until(lambda: moved.status().get("role") in {"follower", "leader"}, "it is found")


def test_returning_host_catches_up_after_many_writes(network, tmp_path):
    """The log that it lacks is deleted meanwhile, so it gets a snapshot."""
    network.arguments += ("--storage-segment", "64KiB", "--storage-snapshot-wal", "256KiB")
    for host in network.hosts[:3]:
        host.start()
    leader = network.leader()
    away = next(host for host in network.hosts[:3] if host is not leader)
    before = leader.status()["snapshot_index"]
    network.unplug(away)
    with network.client() as client:
        number = 0
        while leader.status()["snapshot_index"] <= before + 100:
            for _ in range(50):
                client.set(f"key {number}", b"x" * 10_000, timeout=60)
                number += 1
        network.plug(away)
        wait_until(
            lambda: (found := away.status()) and found["sizes"]["keys"] == number, "it has all keys"
        )
