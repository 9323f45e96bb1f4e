"""A cluster on several hosts: cables, links and hosts fail, and no acknowledged write is lost."""

import shutil
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.waiting import wait_until

from .network import CUT, Link
from .recorded import recorded, wait_for_more

pytestmark = pytest.mark.processes


def test_cluster_fails_over_when_the_leader_is_unplugged(cluster, tmp_path):
    with recorded(cluster, tmp_path) as recorder:
        wait_for_more(recorder)
        first = cluster.leader()

        cluster.unplug(first)

        others = [host for host in cluster.hosts[:3] if host is not first]
        cluster.leader(others)
        wait_for_more(recorder)
        cluster.plug(first)
        wait_until(lambda: first.status().get("role") == "follower", "it follows again")


def test_a_lost_host_is_replaced_by_another(cluster, tmp_path):
    with recorded(cluster, tmp_path) as recorder:
        wait_for_more(recorder)
        lost = cluster.hosts[0]
        lost.kill()
        cluster.unplug(lost)
        shutil.rmtree(lost.folder / "data")
        wait_for_more(recorder)

        cluster.hosts[3].start()

        wait_until(lambda: cluster.hosts[3].status().get("role") == "follower", "it has joined")
        wait_for_more(recorder)


def test_cluster_makes_progress_over_slow_and_lossy_links(cluster, tmp_path):
    first, second, third = cluster.hosts[:3]
    with recorded(cluster, tmp_path) as recorder:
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
        arguments = [sys.executable, "-m", "orchestrator.cli", *command, "--endpoints", endpoints]
        assert subprocess.run(arguments, cwd=ROOT, check=False).returncode == 0, command


def test_cluster_makes_progress_with_a_one_way_link_cut(cluster, tmp_path):
    with recorded(cluster, tmp_path) as recorder:
        first = cluster.leader()
        other = next(host for host in cluster.hosts[:3] if host is not first)
        cluster.switch.set_link(other.name, first.name, CUT)
        wait_for_more(recorder, 200)
        cluster.switch.set_link(first.name, other.name, CUT)
        cluster.switch.set_link(other.name, first.name, Link())
        wait_for_more(recorder, 200)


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
        while leader.status()["snapshot_index"] <= before + 500:
            for _ in range(500):
                client.set(f"key {number}", b"x" * 1_000, timeout=60)
                number += 1
        network.plug(away)
        wait_until(
            lambda: (found := away.status()) and found["sizes"]["keys"] == number, "it has all keys"
        )
