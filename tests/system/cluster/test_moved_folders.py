"""Nodes keep their data when their folders are moved or deleted while they run."""

import os
import shutil
import signal

import psutil
import pytest

from orchestrator.errors import Unfinished
from orchestrator.hosting import readiness
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.last_copy import LastCopies
from tests.support.folders_in_use import copy_in_use, delete_in_use
from tests.support.shell import cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.fixture
def shell(tmp_path_factory):
    """Each test has its own cluster, because it leaves links, copies and restarted nodes."""
    yaml = "base_port: auto\nstorage: {segment: 64KiB}\n"
    with cluster_in(tmp_path_factory.mktemp("moved"), yaml) as shell:
        yield shell


@pytest.fixture
def nodes(shell):
    shell.status("ok")
    return shell.folder / ".cluster/nodes"


def test_a_stop_saves_what_an_outdated_copy_or_a_deleted_folder_lacks(shell, nodes, tmp_path):
    copy_in_use(nodes, tmp_path / "old")
    shell.document("set", "key", "later")
    identities = [path.read_bytes() for path in sorted(nodes.glob("n?/identity"))]
    pids = [shell.pids()[name] for name in ("n1", "n2", "n3")]

    delete_in_use(nodes / "n1")
    delete_in_use(nodes / "n2")
    (nodes / "n2").symlink_to(tmp_path / "old/n2")
    shutil.copytree(tmp_path / "old/n3", nodes / "n3", dirs_exist_ok=True)
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not any(map(psutil.pid_exists, pids)), "the nodes have stopped")

    shell.document("up")
    assert shell("get", "key")[1].strip() == "later"
    assert [path.read_bytes() for path in sorted(nodes.glob("n?/identity"))] == identities


def test_a_node_that_cannot_save_its_data_stops_only_when_it_can(shell, nodes, tmp_path):
    pid = shell.pids()["n1"]
    delete_in_use(nodes / "n1")
    (nodes / "n1").symlink_to(tmp_path / "unmounted")

    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: "stops only when" in shell("logs", "n1")[1], "the node refuses to stop")
    assert "can't store its data" in " ".join(shell("status")[1].split())
    (nodes / "n1").unlink()

    wait_until(lambda: not psutil.pid_exists(pid), "the node has stopped")
    assert (nodes / "n1/identity").exists()
    shell.document("up")


def test_joining_nodes_start_from_folders_that_are_put_back(shell, nodes, tmp_path):
    shell.document("set", "key", "before")
    shell.document("kill", "n1,n2", "--no-wait")
    for name in ("n1", "n2"):
        (nodes / name).rename(tmp_path / name)
    assert shell("up")[0] != 0

    for name in ("n1", "n2"):
        (tmp_path / name).rename(nodes / name)

    shell.status("ok")
    assert shell("get", "key")[1].strip() == "before"


def test_a_refused_stop_ends_no_process_although_no_node_has_noticed_the_loss(shell, nodes):
    before = shell.pids()
    for name in ("n1", "n3"):
        delete_in_use(nodes / name)
        (nodes / name).touch()

    code, _, err = shell("down")

    for name in ("n1", "n3"):
        (nodes / name).unlink()
    assert (code, shell.pids()) == (1, before), err
    shell.document("restart", "n1,n3")


def test_a_stop_that_is_refused_late_starts_the_other_nodes_again(shell, nodes, monkeypatch):
    def lose_folders(*_):
        for name in ("n1", "n3"):
            delete_in_use(nodes / name)
            (nodes / name).touch()

    shell.settled("n2")
    before = shell.pids()
    monkeypatch.setattr(LastCopies, "save", lose_folders)

    assert shell("down")[0] == 1

    wait_until(lambda: "n2" in shell.pids(), "n2 runs again")
    for name in ("n1", "n3"):
        (nodes / name).unlink()
    wait_until(lambda: not any(psutil.pid_exists(before[name]) for name in ("n1", "n3")))
    shell.document("up")


@pytest.mark.parametrize("is_deleted", [False, True], ids=["renamed", "deleted"])
def test_the_cluster_continues_in_a_copy_that_replaces_its_folder(
    shell, nodes, tmp_path, is_deleted
):
    state = nodes.parent
    copy_in_use(state, tmp_path / "copy", sockets=True)
    shell.document("set", "key", tmp_path.name)
    original = state.rename(tmp_path / "original").resolve()
    if is_deleted:
        delete_in_use(original)
    state.symlink_to(tmp_path / "copy")

    shell.document("restart", "n1")

    shell.status("ok")
    assert shell.document("down")["stopped"] == 3
    assert "n2 stopped" in shell("logs", "n2")[1].splitlines()[-1]
    shell.document("up")
    assert shell("get", "key")[1].strip() == tmp_path.name


def test_a_copy_at_the_former_path_of_a_renamed_cluster_is_only_a_copy(shell, nodes):
    state = nodes.parent
    renamed = state.rename(shell.folder / "renamed")
    shell.document("--state", "renamed", "status")
    copy_in_use(renamed, state, sockets=True)

    _, _, err = shell("restart", "n1")

    shutil.rmtree(state)
    renamed.rename(state)
    assert "the cluster is not running" in err
    shell.status("ok")


def test_up_names_lost_files_early_and_a_rolling_restart_stores_them(shell, nodes, monkeypatch):
    monkeypatch.setattr(readiness, "LATE_SECONDS", 0)
    shell.document("kill", "n2", "--no-wait")
    for name in ("n1", "n3"):
        delete_in_use(nodes / name)
    wait_until(lambda: shell("status")[1].count("log_deleted: ") == 2, "both nodes notice it")

    with pytest.raises(Unfinished, match="writes are refused") as refusal:
        Cluster.at(shell.folder / "cluster.yaml").up(seconds=3600)

    assert "restart n1,n3" in refusal.value.hint
    shell.document("restart", "--rolling")
