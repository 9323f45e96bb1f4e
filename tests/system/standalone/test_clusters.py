"""Clusters of nodes that were started one by one, each with the same command."""

import shutil
import subprocess
import sys

import pytest

from orchestrator.admin.remote.access import RemoteAccess
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


def copy_data(source, target):
    shutil.copytree(source.data, target.data, ignore=shutil.ignore_patterns("*.sock"))


def test_three_nodes_form_a_cluster_and_a_fourth_joins_it(hosts):
    first = hosts.cluster()
    with hosts.client(first) as client:
        client.set("greeting", "hello")

    [fourth] = hosts.add(1)
    fourth.start("--join", hosts.addresses(first))

    access = RemoteAccess([fourth.endpoint], "the test")
    fourth.wait_for("follower")
    wait_until(lambda: [one.role for one in access.members().members] == ["voter"] * 4, "4 vote")
    with hosts.client([fourth]) as client:
        assert client.get("greeting") == b"hello"


def test_a_node_that_lost_its_disk_waits_for_the_others(hosts):
    """It must not create a second cluster, however long they are away."""
    first, *others = hosts.cluster()
    with hosts.client([first]) as client:
        client.set("greeting", "hello")
    arguments = ["--join", hosts.addresses(hosts.all)]
    for host in hosts.all:
        host.stop()
    shutil.rmtree(first.data)

    first.start(*arguments)
    first.wait_for("joining")
    others[0].start(*arguments)
    wait_until(lambda: "asks to join" in first.status()["joining"]["message"], "it has found one")
    others[1].start(*arguments)

    first.wait_for("follower", "leader")
    with hosts.client([first]) as client:
        assert client.get("greeting") == b"hello"


def test_all_nodes_are_killed_and_started_at_once(hosts):
    nodes = hosts.cluster()
    with hosts.client(nodes) as client:
        client.set("greeting", "hello")
    for host in nodes:
        host.kill()

    for host in nodes:
        host.start("--join", hosts.addresses(nodes))

    with hosts.client(nodes) as client:
        assert wait_until(lambda: client.get("greeting", timeout=60), "a reply") == b"hello"


def test_nodes_that_were_started_alone_say_why_they_stay_alone(hosts):
    first, second = hosts.add(2)
    for host in hosts.all:
        host.start()
        host.wait_for("leader")
        host.stop()

    first.start("--join", hosts.addresses(hosts.all))

    first.wait_for("leader")
    wait_until(
        lambda: f"The nodes at {second.address}:7500 can join it" in first.log.read_text(),
        "the log explains it",
    )


def test_a_copy_of_a_folder_does_not_take_part_while_the_original_does(hosts):
    """Both could vote in the same term, or confirm entries that the other one lacks."""
    nodes = hosts.cluster()
    original = next(host for host in nodes if host.status()["role"] == "follower")
    name = original.status()["node"]
    [copy] = hosts.add(1)
    copy_data(original, copy)

    copy.start("--join", hosts.addresses(nodes), "--name", name)

    with hosts.client(nodes) as client:
        while copy.process.poll() is None:
            client.incr("writes")
    assert copy.process.returncode == 78
    assert f"{original.address}:7500 runs with the same data" in copy.log.read_text()
    wait_until(lambda: original.status()["caught_up"], "the original has all entries")
    assert not any(host.status()["alarms"] for host in nodes)


def test_a_node_starts_again_at_another_address(hosts):
    first, second, third = hosts.cluster()
    name = second.status()["node"]
    second.stop()
    [new] = hosts.add(1)
    second.data.rename(new.data)

    new.start("--join", hosts.addresses([first, second, third]), "--name", name)

    new.wait_for("follower", "leader")
    third.stop()
    with hosts.client([first]) as client:
        client.set("greeting", "hello", timeout=60)


def test_the_former_folder_of_a_node_that_has_moved_is_not_used_again(hosts):
    nodes = hosts.cluster()
    former = next(host for host in nodes if host.status()["role"] == "follower")
    name = former.status()["node"]
    former.stop()
    [new] = hosts.add(1)
    copy_data(former, new)
    join = ("--join", hosts.addresses(nodes), "--name", name)
    new.start(*join)
    access = RemoteAccess([new.endpoint], "the test")
    new.wait_for("follower", "leader")
    moved = f"tcp://{new.address}:7500"
    wait_until(lambda: access.members().of(name)[0].peer == moved, "the log has the address")

    former.start(*join)

    assert former.process.wait(60) == 78
    assert f"{new.address}:7500 runs with the same data" in former.log.read_text()
    assert new.status()["caught_up"]


def test_in_memory_node_rejoins_with_a_new_incarnation(hosts):
    """It has forgotten its vote, so it is another member to the others."""
    nodes = hosts.add(3)
    arguments = ("--join", hosts.addresses(nodes), "--storage-durability", "memory")
    for host in nodes:
        host.start(*arguments)
    wait_until(lambda: all(host.status().get("caught_up") for host in nodes), "all have joined")

    nodes[0].kill()
    nodes[0].start(*arguments)

    again = nodes[0].wait_for("follower", "leader")
    assert again["incarnation"] > 1


def test_wait_begins_before_the_nodes_do(hosts, capfd):
    nodes = hosts.add(2)
    command = [sys.executable, "-m", "orchestrator.cli", "wait", "--endpoints", nodes[0].address]
    waiting = subprocess.Popen([*command, "--timeout", "60s"], cwd=ROOT)

    for host in nodes:
        host.start("--join", hosts.addresses(nodes))

    assert waiting.wait(60) == 0
    assert "leads in term" in capfd.readouterr().out


def test_a_new_cluster_continues_with_the_data_of_the_only_host_that_is_left(hosts):
    """The other two have lost their disks, and their new nodes have already met the old one."""
    nodes = first, second, third = hosts.cluster()
    join = ("--join", hosts.addresses(nodes))
    with hosts.client(nodes) as client:
        client.set("greeting", "hello")
    wait_until(lambda: third.status()["sizes"]["keys"] == 1, "the last one has the key, too")
    for host in nodes:
        host.kill()
    for host in (first, second):
        shutil.rmtree(host.data)
        host.start(*join)
    third.start(*join)  # So it does not know any more what was committed.
    wait_until(
        lambda: all(host.status().get("alarms") for host in nodes), "they notice what is lost"
    )
    command = [sys.executable, "-m", "orchestrator.cli", "status", "--endpoints"]
    command.append(hosts.addresses(nodes))
    printed = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True).stdout
    assert "no quorum: 1 of 3 nodes answer and have data" in printed
    assert printed.count("data_is_gone") == 1
    third.stop()

    old = third.data
    third.data = old.with_name("new")
    third.start(*join, "--restore", str(old))

    for host in nodes:
        host.wait_for("follower", "leader")
    with hosts.client([first]) as client:
        assert client.get("greeting", timeout=60) == b"hello"

    third.stop()
    third.start(*join, "--restore", str(old))  # as a service does it, with the same command
    third.wait_for("follower", "leader")
    assert f"has data already, so {old} is not restored" in third.log.read_text()


def test_the_folder_of_a_node_that_runs_is_not_restored(hosts):
    [first] = hosts.cluster(1)
    [second] = hosts.add(1)
    second.start("--restore", str(first.data))
    assert second.process.wait(60) == 78
    assert "Stop that one first" in second.log.read_text()


def test_the_leader_reports_a_node_with_an_old_copy_of_its_folder(hosts):
    """It knows that the node has confirmed more, so it never sends that again."""
    nodes = hosts.add(3)
    arguments = ("--join", hosts.addresses(nodes), "--raft-heartbeat", "5ms")
    for host in nodes:
        host.start(*arguments)
    wait_until(lambda: all(host.status().get("caught_up") for host in nodes), "all are ready")
    old = next(host for host in nodes if host.status()["role"] == "follower")
    others = [host for host in nodes if host is not old]
    old.stop()
    copy = shutil.copytree(old.data / "state", old.data / "copy")
    old.start(*arguments)
    old.wait_for("follower")
    with hosts.client(others) as client:
        client.set("greeting", "hello")
    wait_until(lambda: old.status()["sizes"]["keys"] == 1, "it has the key")
    old.stop()
    shutil.rmtree(old.data / "state")
    copy.rename(old.data / "state")

    old.start(*arguments)

    def alarms():
        return [alarm for host in others for alarm in host.status().get("alarms", [])]

    wait_until(lambda: any("lacks entries that it had confirmed" in one for one in alarms()), "")

    old.stop()
    shutil.rmtree(old.data)
    old.start(*arguments)
    old.wait_for("follower")
    wait_until(lambda: not alarms(), "no alarm")
