"""No command destroys data that its user did not give up."""

import errno
import fcntl
import json
import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from orchestrator.hosting import guard
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.folder.state import load, save
from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.membership.effects import MembershipEffects
from orchestrator.hosting.processes import process, runs
from raftcache.client.discovery import local_endpoints
from raftcache.errors import StorageError
from tests.orchestrator.hosting.destructive_places import COMMANDS, STOPS, WIPES
from tests.support.folders_in_use import copy_in_use
from tests.support.shell import SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "cluster: orders\nnodes: 1\nbase_port: auto\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("running"), YAML) as shell:
        shell.document("set", "key", "value")
        shell.document("snapshot", "save", "backup")
        (shell.folder / "scratch.yaml").write_text(YAML.replace("orders", "scratch"))
        yield shell


@pytest.fixture
def stopped(running, tmp_path):
    shell = Shell(tmp_path, YAML)
    for name in ("backup", "scratch.yaml"):
        shutil.copy(running.folder / name, tmp_path)
    shell.document("snapshot", "restore", "backup")
    return shell


def paths_of(shell):
    return Cluster.at(shell.folder / "cluster.yaml").paths


def refusal(shell, command):
    """Check that a command fails, and leaves all files in place; return its message."""

    def files():
        folders = os.walk(shell.folder)
        found = [Path(folder, name) for folder, _, names in folders for name in names]
        return {file: file.lstat().st_ino for file in found if file.suffix != ".tmp"}

    before = files()
    code, _, err = shell(*command.split())
    assert code in {1, 69, 78}, err
    assert files() == before
    return err


@pytest.mark.parametrize(
    "command", [*COMMANDS, "set key other", "delete key", "status", "env", "logs", "pause n1"]
)
def test_the_file_of_another_cluster_is_refused(running, command):
    before = running.pids()

    message = refusal(running, f"--file scratch.yaml {command}")

    assert "bin/cluster --file scratch.yaml --state .cluster-scratch " in message
    assert (running.pids(), running("get", "key")[1]) == (before, "value\n")


@pytest.mark.parametrize("command", ["check", "snapshot inspect backup"])
def test_a_command_without_a_cluster_takes_any_file(running, command):
    running.document("--file", "scratch.yaml", *command.split())


@pytest.mark.parametrize("command", WIPES)
@pytest.mark.parametrize("state", ["older", "damaged", "missing"])
def test_another_file_is_refused_if_the_state_names_no_file(stopped, command, state):
    file = paths_of(stopped).cluster_json
    file.write_text(json.dumps(stopped.remembered() | {"file": ""}) if state == "older" else "{")
    if state == "missing":
        file.unlink()

    assert "--state .cluster-scratch" in refusal(stopped, f"--file scratch.yaml {command}")


@pytest.mark.parametrize("text", ["[", "cluster: orders\nbase_port: 7400", None])
def test_only_the_own_file_may_be_edited_or_missing(stopped, text):
    for name in ("cluster.yaml", "scratch.yaml"):
        (stopped.folder / name).unlink()
        if text:
            (stopped.folder / name).write_text(text)

    refusal(stopped, "--file scratch.yaml down --wipe")
    _, out, _ = stopped("--file", "cluster.yaml", "down", "--wipe")

    assert "the cluster 'orders' in .cluster: its data and logs are deleted" in out


def test_a_second_cluster_has_its_own_state_folder(stopped):
    stopped.document("--file", "scratch.yaml", "--state", "second", "snapshot", "restore", "backup")

    assert "--state second " in refusal(stopped, "--file scratch.yaml down")
    refusal(stopped, "--file cluster.yaml --state second down --wipe")
    assert "'scratch' in second" in stopped("--state", "second", "down", "--wipe")[1]


def test_a_deleted_file_does_not_select_the_cluster_above(running):
    (running.folder / "inner").mkdir()
    inner = Shell(running.folder / "inner", YAML)
    assert local_endpoints(inner.folder) == local_endpoints(running.folder), "the nearest cluster"
    inner.document("snapshot", "restore", "../backup")
    (inner.folder / "cluster.yaml").unlink()

    assert "has no cluster.yaml" in refusal(inner, "snapshot restore ../backup --wipe")


def test_an_inner_cluster_with_another_file_does_not_hide_the_nearest_file(running):
    (running.folder / "beside").mkdir()
    inner = Shell(running.folder / "beside", YAML)
    (inner.folder / "cluster.yaml").rename(inner.folder / "test.yaml")
    inner.document("--file", "test.yaml", "snapshot", "restore", "../backup")

    assert inner("get", "key")[1] == "value\n"
    inner.document("--state", ".cluster", "up", "--dry-run")


@pytest.mark.parametrize(
    ("text", "may_wipe"),
    [
        ("cluster: orders\nbase_port: 7400", True),
        ("cluster: renamed\nbase_port: {base_port}", True),
        ("cluster: renamed\nbase_port: 7400", False),
    ],
)
def test_an_edited_file_stops_a_cluster_whose_state_names_no_file(stopped, text, may_wipe):
    state = stopped.remembered() | {"file": ""}
    paths_of(stopped).cluster_json.write_text(json.dumps(state))
    (stopped.folder / "cluster.yaml").unlink()
    (stopped.folder / "orders.yaml").write_text(text.format(**state))

    stopped.document("--file", "orders.yaml", "down")
    refusal(stopped, "--file scratch.yaml down" + ("" if may_wipe else " --wipe"))
    stopped.document("--file", "orders.yaml", "down", "--wipe", code=0 if may_wipe else 78)


def test_the_default_file_of_an_older_cluster_needs_no_parser(stopped, monkeypatch):
    paths_of(stopped).cluster_json.write_text(json.dumps(stopped.remembered() | {"file": ""}))
    for module in ("yaml", "orchestrator.hosting.config.yaml_text"):
        monkeypatch.setitem(sys.modules, module, None)

    assert load(paths_of(stopped)).cluster == "orders"


def test_automatic_ports_do_not_describe_a_cluster_with_fixed_ports(stopped):
    state = stopped.remembered() | {"base_port_auto": False}
    paths_of(stopped).cluster_json.write_text(json.dumps(state))
    (stopped.folder / "scratch.yaml").write_text(YAML)

    refusal(stopped, "--file scratch.yaml down --wipe")


def test_a_state_folder_alone_gets_no_advice_to_edit_the_file_of_another_cluster(stopped):
    stopped.document("--file", "scratch.yaml", "--state", "second", "snapshot", "restore", "backup")

    message = refusal(stopped, "--state second up")

    assert "bin/cluster --file scratch.yaml --state second ..." in message
    assert "--wipe" not in message


@pytest.mark.parametrize("name", ["nodes", "nodes/n1"])
def test_a_copied_folder_does_not_wipe_the_linked_disk_of_its_original(
    stopped, tmp_path_factory, name
):
    link = paths_of(stopped).state / name
    disk = link.rename(tmp_path_factory.mktemp("disk") / "data")
    link.symlink_to(disk)
    copy = Shell(tmp_path_factory.mktemp("copy"), YAML)
    shutil.copytree(stopped.folder, copy.folder, symlinks=True, dirs_exist_ok=True)

    for command in WIPES:
        assert f"rm .cluster/{name} " in refusal(copy, command)
    assert list(disk.rglob("wal-0*"))

    shutil.rmtree(stopped.folder / ".cluster")  # Now the folder was moved.
    copy.document("down", "--wipe")


def test_a_wipe_keeps_unrelated_files_in_a_named_state_folder(stopped):
    names = ("logs/shop.log", "nodes/list.txt", "discarded/draft")
    unrelated = [stopped.folder / "shop" / name for name in names]
    for file in unrelated:
        file.parent.mkdir(parents=True)
        file.touch()
    stopped.document("--state", "shop", "snapshot", "restore", "backup", "--wipe")
    (stopped.folder / "shop/logs/n1.log.1").touch()

    stopped.document("--state", "shop", "down", "--wipe")

    assert set(stopped.folder.glob("shop/*/*")) == set(unrelated)


def test_a_failed_restore_is_repeated_with_its_options_or_wiped(stopped, monkeypatch):
    def fail(*_, **__):
        raise StorageError("the disk is full")

    command = "snapshot restore backup --nodes 2 --keep-ttl"
    assert f"bin/cluster {command} --wipe   " in refusal(stopped, command)
    monkeypatch.setattr(new_cluster, "bootstrap", fail)
    stopped.document(*command.split(), "--wipe", code=78)

    assert f"bin/cluster {command}   " in refusal(stopped, "up")
    assert stopped.document("down", "--wipe")["wiped"]


def test_copied_and_moved_folders_share_no_sockets_in_tmp(tmp_path, monkeypatch):
    monkeypatch.setattr("orchestrator.hosting.folder.paths._supports_sockets", lambda _: False)
    first = tmp_path / "first"
    first.mkdir()
    with cluster_in(first, YAML) as original:
        copy_in_use(first, tmp_path / "copy")
        copy = Shell(tmp_path / "copy", YAML)
        copy.document("down", "--wipe")
        original.folder = first.rename(tmp_path / "moved")
        first.mkdir()
        with cluster_in(first, YAML):
            original.status("ok")

        original.document("snapshot", "save", "backup")


@pytest.mark.parametrize("command", COMMANDS)
def test_processes_that_cannot_be_inspected_are_not_absent(running, monkeypatch, command):
    before = running.pids()
    with monkeypatch.context() as patch:
        patch.setattr(runs, "folder_of", lambda _: None)
        patch.setattr(process, "variable_of", lambda *_: None)

        assert re.search("may not inspect|a cluster here already", refusal(running, command))
    assert running.pids() == before


@pytest.mark.parametrize("command", [*WIPES, "up", "down", "recover --yes"])
def test_a_node_in_another_container_is_found_by_its_lock(stopped, monkeypatch, command):
    monkeypatch.setattr(guard, "ENDING_SECONDS", 0)
    with (paths_of(stopped).data("n1") / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)

        assert "n1 is in use" in refusal(stopped, command)


@pytest.mark.parametrize("command", [*WIPES, "recover --yes"])
@pytest.mark.parametrize("number", [errno.EACCES, errno.ESTALE, None])
def test_a_folder_that_cannot_be_read_is_not_empty(stopped, monkeypatch, command, number):
    folder, iterdir = paths_of(stopped).data("n1"), Path.iterdir

    def failing(path):
        if path == folder:
            raise OSError(number, os.strerror(number))
        return iterdir(path)

    if number:
        monkeypatch.setattr(Path, "iterdir", failing)
    else:
        shutil.rmtree(folder)
        folder.symlink_to("unmounted")

    assert str(folder) in refusal(stopped, command)


@pytest.mark.parametrize("name", ["nodes", "nodes/n1"])
def test_a_wipe_empties_a_linked_folder_of_all_but_unrelated_files(stopped, name):
    link = paths_of(stopped).state / name
    disk = link.rename(stopped.folder / "disk")
    link.symlink_to(disk)
    (disk / "photos").mkdir()
    unrelated = {disk / "photos", disk / "photos/identity", disk / "monday.snapshot"}
    for file in unrelated:
        file.touch()

    assert "in .cluster, disk:" in stopped("down", "--wipe")[1]

    assert set(disk.rglob("*")) == unrelated
    stopped.document("snapshot", "restore", "backup")
    assert list(disk.rglob("wal-0*"))


@pytest.mark.parametrize("command", ["snapshot restore backup", "up"])
def test_a_new_start_deletes_no_folder_that_was_put_back(stopped, command):
    paths = paths_of(stopped)
    state = load(paths)
    state.cluster_id = "0" * 32
    if command == "up":
        state.durability = "memory"
    else:
        state.restoring = "backup"
    save(paths, state)

    assert "may be of another cluster" in refusal(stopped, command)


@pytest.mark.parametrize("is_foreign", [False, True])
def test_a_membership_change_deletes_only_replicas_of_its_cluster(stopped, is_foreign):
    paths = paths_of(stopped)
    state = load(paths)
    state.cluster_id = "0" * 32 if is_foreign else state.cluster_id
    older = shutil.copytree(paths.data("n1"), paths.nodes / "n2.removed-20260101T000000")
    effects = MembershipEffects(paths, state)

    effects.archive("n2", "n2.removed-20260102T000000")
    effects.delete_data("n1")

    assert older.exists() == paths.data("n1").exists() == is_foreign


def test_a_planned_stop_saves_the_only_copy_or_refuses(stopped):
    shell, folder = stopped, paths_of(stopped).data("n1")
    try:
        shell.document("up")
        shell.document("set", "key", "new")
        before = shell.pids()
        folder.rename(shell.folder / "gone")
        folder.touch()  # The node can't create its folder again.
        wait_until(lambda: "log_deleted" in shell("status")[1], "the node notices the loss")

        for command in STOPS:
            code, _, err = shell(*command.split())
            assert (code, "nothing was stopped" in err, shell.pids()) == (1, True, before), err

        folder.unlink()
        assert shell.document("down")["killed"] == 0
        shell.document("up")
        assert shell("get", "key")[1] == "new\n"
    finally:
        shell("down", "--wipe")
