"""Clusters of nodes that are started one by one with ``raftcache node``."""

import shutil
import subprocess
import sys

import pytest

from orchestrator.admin.remote.access import RemoteAccess
from raftcache.common.system.unix_sockets import accepts_connections
from tests.support.folders_in_use import copy_in_use, delete_in_use
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


def test_wait_ends_when_two_nodes_form_a_cluster_and_a_third_joins_later(hosts, capfd):
    *first, third = hosts.add(3)
    command = [sys.executable, "-m", "orchestrator.cli", "wait", "--endpoints", first[0].address]
    waiting = subprocess.Popen([*command, "--timeout", "60s"], cwd=ROOT)
    for host in first:
        host.start("--join", hosts.addresses(first))
    assert waiting.wait(60) == 0
    assert "leads in term" in capfd.readouterr().out
    with hosts.client(first) as client:
        client.set("greeting", "hello")

    third.start("--join", hosts.addresses(first))

    access = RemoteAccess([third.endpoint], "the test")
    third.wait_for("follower", "leader")
    wait_until(
        lambda: [one.role for one in access.look_up().members.members] == ["voter"] * 3, "3 vote"
    )
    with hosts.client([third]) as client:
        assert client.get("greeting") == b"hello"


def test_a_node_that_lost_its_disk_waits_for_the_others(hosts):
    """It must not create a second cluster, however long they are down."""
    first, *others = hosts.cluster()
    with hosts.client([first]) as client:
        client.set("greeting", "hello")
    hosts.kill()
    shutil.rmtree(first.data)

    first.start(*first.arguments)
    first.wait_for("joining")
    others[0].start(*others[0].arguments)
    wait_until(lambda: "asks to join" in first.status()["joining"]["message"], "it has found one")
    others[1].start(*others[1].arguments)

    first.wait_for("follower", "leader")
    with hosts.client([first]) as client:
        assert client.get("greeting") == b"hello"


def test_a_waiting_node_starts_from_a_folder_that_is_put_back(hosts):
    first, second = hosts.cluster(2)
    with hosts.client([first]) as client:
        client.set("greeting", "hello")
    first.kill()
    away = first.data.rename(first.data.with_name("away"))
    first.start(*first.arguments)
    first.wait_for("joining")

    delete_in_use(first.data)
    away.rename(first.data)

    first.wait_for("follower", "leader")
    with hosts.client([second]) as client:
        assert client.get("greeting") == b"hello"


def test_the_socket_for_probes_follows_a_folder_to_another_disk(hosts):
    [host] = hosts.cluster(1)
    moved = host.data.with_name("moved")
    copy_in_use(host.data, moved, sockets=True)

    delete_in_use(host.data)
    host.data.symlink_to(moved)

    wait_until(lambda: accepts_connections(moved / "run/admin.sock"), "the node listens there")


def test_a_node_can_move_but_never_runs_at_two_addresses(hosts):
    """Both copies could vote in the same term, or confirm entries that the other one lacks."""
    nodes = hosts.cluster()
    original = next(host for host in nodes if host.status()["role"] == "follower")
    other = next(host for host in nodes if host is not original)
    name = original.status()["node"]
    copy, moved = hosts.add(2)
    copy_in_use(original.data, copy.data)

    copy.start(*original.arguments)

    with hosts.client(nodes) as client:
        wait_until(lambda: client.incr("writes") and copy.process.poll(), "the copy has ended")
    assert copy.process.returncode == 78
    assert f"{original.address}:7500 runs with the same data" in copy.log.read_text()
    hosts.wait_ready(nodes)
    assert not any(host.status()["alarms"] for host in nodes)

    original.stop()
    copy_in_use(original.data, moved.data)
    moved.start(*original.arguments)
    moved.wait_for("follower", "leader")
    access = RemoteAccess([moved.endpoint], "the test")
    peer = f"tcp://{moved.address}:7500"
    wait_until(lambda: access.look_up().members.of(name)[0].peer == peer, "the log has the address")

    original.start(*original.arguments)

    assert original.process.wait(60) == 78
    assert f"{moved.address}:7500 runs with the same data" in original.log.read_text()
    other.stop()
    with hosts.client([moved]) as client:
        assert client.incr("writes") > 1, "the moved node is part of the majority"


def test_in_memory_node_rejoins_with_a_new_incarnation(hosts):
    """It has lost its vote, so the others must treat it as another member."""
    nodes = hosts.cluster(3, "--storage-durability", "memory")

    nodes[0].kill()
    nodes[0].start(*nodes[0].arguments)

    again = nodes[0].wait_for("follower", "leader")
    assert again["incarnation"] > 1


def test_a_new_cluster_continues_with_the_data_of_the_only_host_that_is_left(hosts):
    """The other two have lost their disks, and their new nodes have already met the old one."""
    nodes = first, second, third = hosts.cluster()
    with hosts.client(nodes) as client:
        client.set("greeting", "hello")
    wait_until(lambda: third.status()["sizes"]["keys"] == 1, "the last one has the key, too")
    hosts.kill()
    for host in (first, second):
        shutil.rmtree(host.data)
        host.start(*host.arguments)
    third.start(*third.arguments)  # After a restart, it does not know the commit index.
    wait_until(
        lambda: all(host.status().get("alarms") for host in nodes), "they notice what is lost"
    )
    _, printed, _ = run_here("status", "--endpoints", hosts.addresses(nodes))
    assert "no quorum: no majority can be restored" in printed
    assert printed.count("data_is_gone") == 1
    third.stop()

    old = third.data
    third.data = old.with_name("new")
    third.start(*third.arguments, "--restore", str(old))

    for host in nodes:
        host.wait_for("follower", "leader")
    with hosts.client([first]) as client:
        assert client.get("greeting", timeout=60) == b"hello"

    third.stop()
    third.start(*third.arguments)  # A service restarts with the same command.
    third.wait_for("follower", "leader")
    assert f"has data already, so {old} is not restored" in third.log.read_text()


def test_the_leader_reports_a_node_with_an_old_copy_of_its_folder(hosts):
    """The leader never resends entries that a node has confirmed."""
    nodes = hosts.cluster(3, "--raft-heartbeat", "5ms")
    old = next(host for host in nodes if host.status()["role"] == "follower")
    others = [host for host in nodes if host is not old]
    old.stop()
    copy = shutil.copytree(old.data / "state", old.data / "copy")
    old.start(*old.arguments)

    def alarms():
        return [alarm for host in others for alarm in host.status().get("alarms", [])]

    def has_all_keys():
        return old.status().get("sizes", {}).get("keys") == 1

    def is_reported_after_going_back():
        """A leader that was elected meanwhile knows of no confirmation, and sends the entries."""
        wait_until(has_all_keys)
        old.stop()
        shutil.rmtree(old.data / "state")
        shutil.copytree(copy, old.data / "state")
        old.start(*old.arguments)
        wait_until(lambda: is_reported() or has_all_keys())
        return is_reported()

    def is_reported():
        return any("lacks entries that it had confirmed" in alarm for alarm in alarms())

    with hosts.client(others) as client:
        client.set("greeting", "hello")

    wait_until(is_reported_after_going_back)

    old.stop()
    shutil.rmtree(old.data)
    old.start(*old.arguments)
    old.wait_for("follower")
    wait_until(lambda: not alarms(), "no alarm")
