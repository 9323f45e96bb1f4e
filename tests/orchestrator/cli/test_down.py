"""`down --wipe` without a cluster: it succeeds only if nothing is left."""

import json
import subprocess
from pathlib import Path

import pytest
from raftcache_orchestrator import Cluster, NoCluster, TryAgain

from orchestrator.cli import main
from orchestrator.hosting.folder import state
from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.process_details import python_showing

NOTHING = "there is no cluster in .cluster, so nothing was deleted"


@pytest.fixture(autouse=True)
def paths(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("cluster.yaml").write_text("nodes: 3\n")
    return Cluster.at().paths


@pytest.mark.parametrize("has_folders", [False, True])
def test_a_wipe_of_nothing_succeeds_and_creates_nothing(paths, has_folders, capsys):
    if has_folders:
        paths.make()
        paths.data("n1").mkdir()
        paths.lock.touch()
    before = set(Path().rglob("*"))

    assert main(["down", "--wipe"]) == 0
    assert NOTHING in capsys.readouterr().out
    assert main(["down", "--wipe", "--json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert (document["ok"], document["wiped"]) == (True, False)
    assert Cluster.at().down(wipe=True).deleted == NOTHING
    assert main(["down"]) == 69
    assert set(Path().rglob("*")) == before


@pytest.mark.parametrize("file", [[], ["--file", "cluster.yaml"]])
def test_a_named_state_folder_must_exist(file):
    command = [*file, "--state", "other", "down", "--wipe"]

    assert main(command) == 69
    Path("other").mkdir()
    assert main(command) == 0


def test_a_link_to_a_missing_disk_is_not_an_empty_folder(paths):
    paths.state.symlink_to("unmounted")

    assert main(["down", "--wipe"]) == 69


@pytest.mark.parametrize("folder", ["nodes", "discarded"])
def test_data_without_a_cluster_is_reported(paths, folder):
    segment = paths.state / folder / "n1/wal-00000001.seg"
    segment.parent.mkdir(parents=True)
    segment.touch()

    with pytest.raises(NoCluster, match=f"data is left in .cluster/{folder}"):
        Cluster.at().down(wipe=True)
    assert segment.exists()


@pytest.mark.processes
def test_a_process_without_a_cluster_is_reported(paths):
    paths.make()
    variables = {RUN_ID_VARIABLE: str(paths.run)}
    command = [*python_showing(variables), "-uc", "print(); open(0).read()"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=paths.run, env=variables, **pipes) as process:
        process.stdout.readline()

        assert f"pid {process.pid}:" in Cluster.at().down(wipe=True).leftovers.found[0]
        assert main(["down", "--wipe"]) == 1


def test_a_wipe_waits_for_an_up_that_has_not_saved_its_state_yet(paths, monkeypatch):
    monkeypatch.setattr(state, "LOCK_SECONDS_MAX", 0)
    paths.make()

    with state.locked(paths, "up"), pytest.raises(TryAgain):
        Cluster.at().down(wipe=True)
