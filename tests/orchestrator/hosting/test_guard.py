"""No command destroys data that its user did not give up."""

import errno
import fcntl
import json
import os
import re
import shutil
from pathlib import Path

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.folder import guard
from orchestrator.hosting.folder.state import load, save
from orchestrator.hosting.membership.effects import MembershipEffects
from orchestrator.hosting.processes import process, runs
from raftcache.client.discovery import NoLocalCluster, local_endpoints
from tests.orchestrator.hosting.destructive_calls import destructive_calls
from tests.orchestrator.hosting.destructive_places import COMMANDS, PLACES, STOPS, WIPES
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


def test_every_destructive_call_is_listed():
    listed = {module: calls for place in PLACES for module, calls in place.calls.items()}

    assert destructive_calls() == listed, "protect the call, and add it to destructive_places.py"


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


def test_an_inner_folder_never_means_the_cluster_above(running):
    (running.folder / "inner").mkdir()
    inner = Shell(running.folder / "inner", YAML)
    with pytest.raises(NoLocalCluster):
        local_endpoints(inner.folder)
    inner.document("snapshot", "restore", "../backup")
    (inner.folder / "cluster.yaml").unlink()

    assert "has no cluster.yaml" in refusal(inner, "snapshot restore ../backup --wipe")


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
