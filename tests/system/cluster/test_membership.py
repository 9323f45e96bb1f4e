"""add, remove, replace, scale and transfer on a real cluster, under load and interrupted."""

import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.folder.state import load_existing
from orchestrator.hosting.membership import commands, plan
from orchestrator.hosting.membership.effects import MembershipEffects
from raftcache.client import Client
from tests.support.shell import BOUND_S, SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

YAML = SMALL_LOG + "base_port: auto\nlimits: {clients: 300}\nchaos: {enabled: true}\n"

pytestmark = pytest.mark.processes


@contextmanager
def writing(shell):
    """Write in a thread before, during and after the block; no write may fail or be lost."""
    stop, written = threading.Event(), []

    def write():
        while not stop.wait(0.005):
            written.append(client.incr("counter"))

    def await_a_write():
        before = len(written)
        wait_until(lambda: len(written) > before or writer.done(), "a write is acknowledged")

    endpoints = [node["client"] for node in shell.remembered()["nodes"]]
    with Client(endpoints, timeout=BOUND_S) as client, ThreadPoolExecutor(1) as pool:
        client.delete("counter")
        writer = pool.submit(write)
        try:
            await_a_write()
            yield
            await_a_write()
        finally:
            stop.set()
        writer.result()
        assert written == list(range(1, int(client.get("counter")) + 1))


def roles(shell: Shell) -> dict[str, str]:
    """Return the role of each member according to the leader."""
    cluster = Cluster.at(shell.folder / "cluster.yaml")
    members = MembershipEffects(cluster.paths, cluster.state).members()
    assert members.quiet
    return {member.id: member.role for member in members.members}


def settle(shell: Shell) -> str:
    """Repeat `status` until it has resolved an interrupted change; return its messages."""

    def messages() -> str | None:
        _, _, err = shell("status")
        return err if shell.remembered()["change"] is None else None

    return wait_until(messages, "the change is settled")


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    # Slower elections: a busy host must not hold one in the middle of a write.
    with cluster_in(tmp_path_factory.mktemp("members"), YAML, "--slow", "3") as shell:
        yield shell


@pytest.fixture
def shell(shared):
    """The shared cluster, which gets its three nodes back after the test."""
    yield shared
    if len(shared.remembered()["nodes"]) != 3:
        shared.document("scale", "3")


@pytest.mark.feature("membership")
def test_a_cluster_grows_and_shrinks_under_load_without_a_failed_write(shell: Shell) -> None:
    with writing(shell):
        code, out, err = shell("add")
        assert code == 0, err
        assert "added n4: 4 nodes vote now, 3 must agree" in out
        assert "warning: 4 nodes tolerate no more failures than 3" in err
        assert "n4 has caught up, and votes" in err
        assert "n4" in shell.pids()

        assert shell("scale", "5")[0] == 0
        # On a busy host it may be behind for a moment, or too slow to take over in time.
        wait_until(lambda: shell("transfer", "n5")[0] == 0, "n5 takes over")
        assert shell.document("wait", "--for", "leader")["leader"] == "n5"

        code, out, err = shell("scale", "3")  # the leader goes as well
        assert code == 0, err
        assert "removed n4, n5: 3 nodes vote now, 2 must agree" in out
        assert "n5.removed-" in out
    assert roles(shell) == dict.fromkeys(["n1", "n2", "n3"], "voter")
    assert shell("wait", "--for", "ready")[0] == 0
    assert {"n1", "n2", "n3", "supervisord"} == set(shell.pids())


def test_removed_leader_is_added_again_with_a_new_incarnation(shell: Shell) -> None:
    with writing(shell):
        leader = shell.document("wait", "--for", "leader")["leader"]
        removed = shell.document("remove", "leader")
        assert removed["changes"][0]["removed"] == [leader]
        assert removed["leader"] != leader
        kept = Path(removed["changes"][0]["kept"][leader])
        assert (kept / "identity").exists()

        added = shell.document("add")
        assert added["changes"][0]["added"] == [leader]
    [member] = [one for one in added["changes"][0]["members"] if one["id"] == leader]
    assert member["incarnation"] > 1
    assert shell("wait", "--for", "ready")[0] == 0


def test_a_node_is_removed_and_replaced_twice_within_one_second(shell: Shell, monkeypatch) -> None:
    monkeypatch.setattr(plan, "time", Mock(wraps=time, time=lambda: 1e9))
    directory = shell.folder / ".cluster/nodes/n4"
    for _ in range(2):
        shell.document("add")
        shell.document("remove", "n4")
        assert not directory.exists()
    shell.document("add")
    for _ in range(2):
        identity = (directory / "identity").read_bytes()
        kept = shell.document("replace", "n4")["changes"][0]["kept"]["n4"]
        assert Path(kept, "identity").read_bytes() == identity
        assert (directory / "identity").read_bytes() != identity


def test_a_node_whose_directory_is_gone_is_replaced(shell: Shell) -> None:
    with writing(shell):
        [victim] = shell.document("kill", "one-follower")["nodes"]
        shutil.rmtree(shell.folder / ".cluster/nodes" / victim)

        replaced = shell.document("replace", victim)

        assert replaced["changes"][0]["replaced"] == [victim]
        assert replaced["changes"][0]["kept"] == {}
    assert shell("wait", "--for", "ready")[0] == 0


def test_damaged_log_suggests_replace_and_replace_repairs_it(shell: Shell) -> None:
    [victim] = shell.document("stop", "one-follower")["nodes"]
    directory = shell.folder / ".cluster/nodes" / victim
    segment = min(directory.glob("wal-*.seg"))
    data = bytearray(segment.read_bytes())
    data[20] ^= 0xFF
    segment.write_bytes(data)

    code, _, err = shell("start")
    assert code == 78
    assert f"bin/cluster replace {victim}" in err
    assert f"bin/cluster replace {victim}" in shell("status")[1]
    assert f"bin/cluster replace {victim}" in shell("logs", victim)[1]

    code, out, err = shell("replace", victim)
    assert code == 0, err
    assert f"{victim}.damaged-" in out
    [kept] = directory.parent.glob(f"{victim}.damaged-*")
    assert (kept / segment.name).read_bytes() == data
    assert shell("wait", "--for", "ready")[0] == 0


def test_change_that_would_lose_the_quorum_is_refused_with_a_remedy(shell: Shell) -> None:
    [victim] = shell.document("kill", "n3")["nodes"]
    try:
        code, _, err = shell("remove", "n2")
        assert code == 69
        assert "that is no quorum" in err
        assert f"bin/cluster start {victim}" in err
        assert shell("replace", "n2")[0] == 69
        assert shell("remove", "n1,n2,n3")[0] == 64
        assert shell("transfer", victim)[0] == 64
    finally:
        assert shell("start")[0] == 0
    assert roles(shell) == dict.fromkeys(["n1", "n2", "n3"], "voter")


def test_a_command_that_is_killed_midway_is_finished_by_the_next(shell: Shell) -> None:
    with shell.running("add") as adding:
        wait_until(
            lambda: (shell.remembered()["change"] or {}).get("step") == "committed", "agreed"
        )
    assert adding.returncode == -signal.SIGKILL

    err = settle(shell)

    assert "`add` was interrupted: it is finished first" in err
    assert "`add` is finished" in err
    assert roles(shell)["n4"] == "voter"
    assert shell("wait", "--for", "ready")[2] == ""


def test_membership_survives_down_and_up(shell: Shell) -> None:
    assert shell("set", "kept", "value")[0] == 0
    shell.document("add")
    assert shell("down")[0] == 0

    code, out, err = shell("up")

    assert code == 0, err
    assert "leads 4 nodes" in out
    assert "cluster.yaml says nodes: 3, but the cluster has 4" in err
    assert "bin/cluster scale 3" in err
    assert roles(shell) == dict.fromkeys(["n1", "n2", "n3", "n4"], "voter")
    assert shell("get", "kept")[1] == "value\n"


@pytest.mark.parametrize("before", ["transfer_leadership_from", "archive"])
def test_a_removal_that_dies_is_settled_by_the_next(shell: Shell, before: str) -> None:

    class Died(BaseException):
        pass

    def die(*_arguments) -> None:
        raise Died

    shell.document("add")
    cluster = Cluster.at(shell.folder / "cluster.yaml")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MembershipEffects, before, die)
        with pytest.raises(Died), commands.begin(cluster.paths, "remove") as operation:
            operation.remove(["n4"])

    err = settle(shell)

    done = "n4" not in roles(shell)
    assert done == (before == "archive")
    assert ("is finished" if done else "undone") in err
    assert {node.name for node in load_existing(cluster.paths).nodes} == set(roles(shell))
    assert ("n4" in shell.pids()) == (not done)
