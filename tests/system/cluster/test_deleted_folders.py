"""Data that is only in memory can be saved, and no stop discards it silently."""

import shlex
import shutil

import psutil
import pytest

from tests.support.folders_in_use import copy_in_use, delete_in_use
from tests.support.shell import SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\n"
ONE_NODE = YAML + "nodes: 1\n"
WARNING = "in their memory is discarded"


def advised(text, words):
    """Return the arguments of the commands in the line of advice that has these words."""
    [line] = [line.strip() for line in text.splitlines() if words in line]
    return [shlex.split(command)[1:] for command in line.split("   ")[0].split(" && ")]


def await_loss(shell, count):
    wait_until(lambda: shell("status")[1].count("log_deleted: ") == count, "the loss is noticed")


def test_the_keys_are_saved_without_a_leader(tmp_path):
    with cluster_in(tmp_path, YAML) as shell:
        shell.document("set", "key", "kept")
        leader = shell.status("ok")["leader"]
        followers = sorted({"n1", "n2", "n3"} - {leader})
        pids = shell.pids()
        delete_in_use(tmp_path / ".cluster")
        await_loss(shell, 3)
        assert "a stop stores nothing" in " ".join(shell("status")[1].split())
        for name in followers:
            psutil.Process(pids[name]).kill()
        wait_until(lambda: '"leader": null' in shell("status", "--json")[1], "no node leads")

        assert shell.document("snapshot", "save", "named", "--from", leader)["keys"] == 1
        for command in advised(shell("up")[2], "snapshot save"):
            shell.document(*command)

        assert shell("get", "key")[1] == "kept\n"


@pytest.mark.parametrize("by_id", [False, True], ids=["down", "down --run"])
@pytest.mark.parametrize("deleted", ["all", "all, for an older copy", "run nodes", "run"])
def test_the_advice_keeps_the_data_and_a_stop_says_what_it_discards(tmp_path, deleted, by_id):
    state = tmp_path / ".cluster"
    with cluster_in(tmp_path, ONE_NODE) as shell:
        if "copy" in deleted:
            shell.document("down")
            shutil.copytree(state, tmp_path / "older")
            shell.document("up")
        shell.document("set", "key", "kept")
        options = ["--run", shell.remembered()["run_id"]] if by_id else []
        for name in [""] if "all" in deleted else deleted.split():
            delete_in_use(state / name)
        if "copy" in deleted:
            (tmp_path / "older").rename(state)

        for command in advised(shell("up")[2], "down &&"):
            is_stop = command == ["down"]
            code, _, err = shell(*command, *(options if is_stop else []))
            assert (code, WARNING in err) == (0, is_stop and deleted != "run"), err

        assert shell("get", "key")[1] == "kept\n"


def test_a_moved_project_is_told_how_to_save_the_writes_that_it_lacks(tmp_path):
    (tmp_path / "old").mkdir()
    with cluster_in(tmp_path / "old", ONE_NODE) as old:
        yaml = ONE_NODE.replace("auto", str(old.remembered()["base_port"]))
        copy_in_use(old.folder, tmp_path / "new")
        old.document("set", "late", "kept")
        delete_in_use(old.folder / ".cluster")
        new = Shell(tmp_path / "new", yaml)
        try:
            refusal = new("up")[2]

            assert new.document(*advised(refusal, "saves its keys")[0])["keys"] == 1
            assert WARNING in new(*advised(refusal, "stops it")[0])[2]
            new.document("up")
        finally:
            new("down")


@pytest.mark.parametrize("is_of_this_run", [False, True])
def test_with_authentication_the_keys_are_saved_once_a_copy_is_back(tmp_path, is_of_this_run):
    state = tmp_path / ".cluster"
    with cluster_in(tmp_path, ONE_NODE + "authentication: true\n") as shell:
        if not is_of_this_run:
            shell.document("down")
        copy_in_use(state, tmp_path / "copy")
        shell.document("up")
        shell.document("set", "late", "kept")
        delete_in_use(state)
        save = ("snapshot", "save", "saved")
        assert "put a copy of the folder back" in shell(*save)[2]

        (tmp_path / "copy").rename(state)

        assert shell.document(*save)["keys"] == 1


def test_a_refused_stop_advises_a_way_to_save_the_keys(tmp_path):
    folder = tmp_path / ".cluster/nodes/n1"
    with cluster_in(tmp_path, ONE_NODE) as shell:
        shell.document("set", "key", "kept")
        delete_in_use(folder)
        folder.touch()  # The node can't create its folder again.
        try:
            [save] = advised(shell("down")[2], "saves the keys")

            assert shell.document(*save)["keys"] == 1
        finally:
            folder.unlink()


def test_a_stop_by_id_warns_about_durability_memory(tmp_path):
    with cluster_in(
        tmp_path, "base_port: auto\nnodes: 1\nstorage: {durability: memory}\n"
    ) as shell:
        assert "all data is lost" in shell("down", "--run", shell.remembered()["run_id"])[2]
