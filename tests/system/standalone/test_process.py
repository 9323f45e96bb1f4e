"""The process of a standalone node: under systemd, in a container, and in a terminal."""

import os
import signal
import socket
import subprocess
import sys

import psutil
import pytest

from raftcache.client import Client
from raftcache.raft.configuration import Configuration
from raftcache.storage.files import OS_FILES
from raftcache.storage.snapshot_export import write_snapshot
from raftcache.storage.snapshot_format import SnapshotMeta, SnapshotTime
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    RaiseVersion,
    SetExpiring,
    encode_commands,
)
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def test_node_notifies_systemd_when_it_is_ready(hosts, tmp_path):
    first, second = hosts.add(2)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(60)
        join = ("--join", hosts.addresses(hosts.all))
        first.start(*join, environment={"NOTIFY_SOCKET": str(tmp_path / "notify")})
        waiting = manager.recv(1_000).decode()
        while "waiting for an answer" not in waiting:
            assert "READY=1" not in waiting
            waiting = manager.recv(1_000).decode()

        second.start(*join)

        while "READY=1" not in manager.recv(1_000).decode():
            pass
        assert first.status()["caught_up"]
        assert first.stop() == 0
        while manager.recv(1_000) != b"STOPPING=1":
            pass


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_signal_stops_a_joining_node_cleanly(hosts, number):
    [host] = hosts.add(1)
    host.start("--join", f"{host.address},{host.address}:8000")
    host.wait_for("joining")

    assert host.stop(number) == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_the_node_before_it_has_read_its_settings(tmp_path, number):
    settings = tmp_path / "settings.json"
    os.mkfifo(settings)
    command = [sys.executable, "-m", "raftcache.standalone", str(settings)]
    with (
        subprocess.Popen(command, cwd=ROOT, stdout=-1, stderr=subprocess.STDOUT) as process,
        settings.open("wb"),  # which waits until the node reads it
    ):
        process.send_signal(number)
        said, _ = process.communicate(timeout=60)

    assert (process.returncode, said) == (0, b"")


def test_repeated_signals_do_not_interrupt_shutdown(hosts):
    """As when Ctrl-C is pressed again, or a shell passes a signal on."""
    [host] = hosts.cluster(1)

    def has_ended():
        host.process.send_signal(signal.SIGINT)
        return host.process.poll() is not None

    wait_until(has_ended, pause_s=0)

    assert host.process.returncode == 0
    log = host.log.read_text()
    assert log.endswith("stopped\n")
    assert "Traceback" not in log


def test_the_journal_gets_priorities_and_no_second_time(hosts):
    [host] = hosts.add(1)
    host.log.touch()
    status = host.log.stat()
    host.start(environment={"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"})
    host.wait_for("leader")

    lines = host.log.read_text().splitlines()
    assert f"<6>{host.status()['node']} listens at {host.endpoint}" in lines
    assert all(line.startswith("<6>") for line in lines)


def test_a_signal_right_after_the_cluster_was_created_stops_it(hosts):
    """At that moment the node reads its state, and has no event loop yet."""
    [host] = hosts.add(1)
    host.start()
    wait_until(lambda: "cluster_created" in host.log.read_text(), "there is a cluster")

    assert host.stop() == 0


def test_the_folder_and_the_address_of_a_running_node_are_not_used_twice(hosts):
    [first] = hosts.cluster(1)
    same_folder, same_address, restored = hosts.add(3)
    same_folder.data = first.data

    same_folder.start("--name", "n1")
    same_address.start("--listen", first.address)
    restored.start("--restore", str(first.data))

    for host, reason in (
        (same_folder, "is open in process"),
        (same_address, "Stop the process that listens there"),
        (restored, "Stop that process first"),
    ):
        assert host.process.wait(60) == 78
        assert reason in host.log.read_text()


def test_a_restarted_node_explains_why_it_stays_alone_and_what_to_do_about_damage(hosts):
    [first] = hosts.cluster(1)
    [second] = hosts.add(1)
    assert first.stop(signal.SIGHUP) == 0
    assert first.log.read_text().endswith("stopped\n")

    first.start("--name", "n1", "--join", hosts.addresses(hosts.all))

    first.wait_for("leader")
    assert f"The nodes at {second.address}:7500 can join it" in first.log.read_text()
    first.stop()
    (first.data / "state" / "identity").write_text("damaged")

    first.start(*first.arguments)

    assert first.process.wait(60) == 78
    assert f"Move {first.data} away" in first.log.read_text()
    assert "bin/cluster" not in first.log.read_text()


def test_a_cluster_begins_with_a_snapshot(hosts, tmp_path):
    """One of the nodes with the file restores it. The others get its data when they join."""
    [old] = hosts.cluster(1)
    with hosts.client([old]) as client:
        revision = client.set("greeting", "hello", ttl=3_600)
        client.set("bound", "here", bind=True)
        path = tmp_path / "kept.snapshot"
        assert run_here("snapshot", "save", str(path), "--endpoints", old.address)[0] == 0
    old.stop()
    new = hosts.add(3)

    for host in new:
        more = ("--restore", str(path), "--keep-ttl") if host is not new[0] else ()
        host.start("--join", hosts.addresses(new), *more)

    new[1].wait_for("leader")
    hosts.wait_ready(new)
    with hosts.client(new[:1]) as client:
        assert client.get_record("greeting").mod_rev == revision
        assert client.get("bound") is None
    [base] = {host.status()["store_rev"] for host in new}
    assert 2**50 < base < 2**53


@pytest.mark.skipif(os.geteuid() != 0, reason="a process namespace needs root")
def test_node_stops_on_sigterm_as_pid_1_of_a_container(hosts):
    """The kernel ignores signals for which process 1 has no handler."""
    [host] = hosts.add(1)
    host.start(before=("unshare", "--pid", "--fork"))
    host.wait_for("leader")
    [node] = psutil.Process(host.process.pid).children()

    node.send_signal(signal.SIGTERM)

    assert host.process.wait(60) == 0
    assert "stopped" in host.log.read_text()


@pytest.mark.skipif(not has_ipv6(), reason="needs IPv6 on the loopback interface")
def test_node_listens_on_ipv6(hosts, tmp_path, monkeypatch):
    first, second = hosts.add(2)
    places = ["[::1]:21400", "[::1]:21800"]  # No other test uses this address.
    for number, (host, place) in enumerate(zip(hosts.all, places, strict=True), 1):
        host.start("--listen", place, "--name", f"n{number}", "--join", ",".join(places))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", places[0])

    with Client(f"tcp://{places[1]}", timeout=60) as client:
        client.set("greeting", "hello")

    wait_until(lambda: run_here("status")[0] == 0, "both nodes are ready")
    assert second.stop() == first.stop() == 0


@pytest.mark.parametrize(("flags", "keys"), [((), 0), (("--keep-ttl",), 1)])
def test_a_key_that_expired_after_the_save_is_restored_only_with_keep_ttl(
    hosts, tmp_path, flags, keys
):
    machine = StateMachine()
    commands = [RaiseVersion(COMMAND_VERSION), SetExpiring(b"token", b"secret", 3_600_000)]
    machine.apply(1, encode_commands(commands, 0))
    run = machine.begin_snapshot()
    years_ago = SnapshotTime(wall_ms=1_000_000_000_000, cluster_ms=0)
    meta = SnapshotMeta(1, 1, Configuration(voters=()), 1, run.contents_version, years_ago)
    slices = iter(lambda: run.next_slice(4_096), None)
    saved = write_snapshot(OS_FILES, str(tmp_path), "a" * 32, meta, slices)
    [host] = hosts.add(1)

    host.start("--restore", saved.path, *flags)

    host.wait_for("leader")
    assert host.status()["sizes"]["keys"] == keys
