"""Which cluster a folder has: while it runs, when the folder is copied, renamed or deleted."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from orchestrator.hosting.processes.process import processes_of_run, wait_paused
from orchestrator.hosting.supervision import xmlrpc
from orchestrator.hosting.supervision.supervisor import Supervisor
from raftcache.client.discovery import NoLocalCluster, local_endpoints
from raftcache.common.system.process_state import identify
from tests.support.folders_in_use import copy_in_use, delete_in_use
from tests.support.shell import BOUND_S, SMALL_LOG, Shell, cluster_in, run_here

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "nodes: 1\nbase_port: auto\nchaos: {enabled: true}\n"
WITH_GATEWAY = YAML + "gateway: {http: auto}\n"


def folder(place):
    """Return a shell in a folder that has its cluster.yaml already."""
    return Shell(place, (place / "cluster.yaml").read_text())


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A cluster for tests that leave it running."""
    with cluster_in(tmp_path_factory.mktemp("shared"), WITH_GATEWAY) as shell:
        shell.document("set", "k", "original")
        yield shell


@pytest.fixture
def shell(request, tmp_path):
    (tmp_path / "app").mkdir()
    made = Shell(tmp_path / "app", getattr(request, "param", YAML))
    made.document("up")
    made.document("set", "k", "original")
    return made


@pytest.fixture(autouse=True)
def stop_clusters(tmp_path):
    yield
    for file in tmp_path.glob("*/cluster.yaml"):
        folder(file.parent)("down")


def test_copied_folder_is_a_separate_cluster(shared, tmp_path):
    before = shared.pids()
    copy_in_use(shared.folder, tmp_path / "copy")
    copy = folder(tmp_path / "copy")

    assert copy("status")[0] == 69
    assert copy("set", "k", "from the copy")[0] == 69
    assert copy("kill", "leader")[0] == 69
    with pytest.raises(NoLocalCluster):
        local_endpoints(copy.folder)
    assert len(local_endpoints(shared.folder)) == 1
    assert copy("down")[0] == 0
    assert shared("get", "k")[1] == "original\n"

    assert copy("up")[0] == 0, "`base_port: auto` lets it have other ports"
    assert copy("get", "k")[1] == "original\n"
    assert copy("set", "k", "changed in the copy")[0] == 0
    assert shared("get", "k")[1] == "original\n"
    assert shared.pids() == before


@pytest.mark.parametrize("shell", [WITH_GATEWAY], indirect=True, ids=["gateway"])
def test_a_renamed_folder_keeps_its_cluster(shell, tmp_path):
    before = shell.pids()
    shell.folder.rename(tmp_path / "renamed")
    renamed = folder(tmp_path / "renamed")

    assert renamed.pids() == before
    assert renamed("up")[0] == 0
    assert renamed.pids() == before, "`up` found it running"
    killed = renamed.document("kill", "leader")["nodes"]
    assert renamed.document("start")["nodes"] == killed
    assert renamed("restart", "--rolling")[0] == 0
    assert renamed.status("ok")["gateway"]["state"] == "ready"
    assert renamed("get", "k")[1] == "original\n"
    assert renamed("down")[0] == 0


@pytest.mark.parametrize("shell", [WITH_GATEWAY], indirect=True, ids=["gateway"])
def test_a_running_cluster_survives_the_loss_of_its_state_file(shell):
    before, run_id = shell.pids(), shell.remembered()["run_id"]
    file = shell.folder / ".cluster/cluster.json"

    for damage in (
        file.unlink,
        lambda: file.write_bytes(file.read_bytes()[:100]),
        lambda: file.write_text(json.dumps(shell.remembered() | {"run_id": "0" * 16})),
    ):
        damage()
        assert shell.status("ok")["leader"]
        assert shell("up")[0] == 0
        assert shell.pids() == before

    assert shell("down")[0] == 0
    assert processes_of_run(run_id) == []


def test_a_stopped_cluster_survives_a_rename_and_the_loss_of_all_but_its_data(shell, tmp_path):
    assert shell("down")[0] == 0
    assert shell("snapshot", "save", "saved")[0] == 69
    assert shell.document("snapshot", "save", "saved", "--offline")["keys"] == 1
    (shell.folder / ".cluster/cluster.json").unlink()
    shutil.rmtree(shell.folder / ".cluster/run")
    renamed = folder(shell.folder.rename(tmp_path / "renamed"))

    assert renamed("up")[0] == 0

    assert renamed("get", "k")[1] == "original\n"


def test_a_cluster_whose_folder_was_deleted_goes_on_until_it_is_asked_to_end(shell, tmp_path):
    revision = shell.document("set", "brief", "x", "--ttl", "1h")["mod_rev"]
    before = shell.document("ps", "--all")["clusters"]
    run = next(one for one in before if one["state"] == str(shell.folder / ".cluster"))
    delete_in_use(shell.folder / ".cluster")

    assert {node["state"] for node in shell.status("degraded")["nodes"]} == {"ready"}
    code, _, err = shell("up")
    assert code == 78
    assert "snapshot save" in err
    assert "--wipe" not in err
    assert shell("get", "k")[1] == "original\n"
    assert shell("snapshot", "save", str(tmp_path / "saved"))[0] == 0
    deleted = {one["run_id"]: one["deleted"] for one in shell.document("ps", "--all")["clusters"]}
    assert deleted[run["run_id"]]

    assert shell("down", "--run", run["run_id"])[0] == 0
    assert processes_of_run(run["run_id"]) == []
    assert shell("snapshot", "restore", str(tmp_path / "saved"))[0] == 0
    assert shell("up")[0] == 0
    assert shell("keys")[1] == "brief\nk\n"
    brief = shell.document("get", "brief")
    assert (brief["mod_rev"], 0 < brief["ttl_ms"] <= 3_600_000) == (revision, True)


def test_the_session_in_which_a_command_runs_makes_no_difference(shared, monkeypatch, tmp_path):
    before = shared.pids()
    for name in ("XDG_RUNTIME_DIR", "HOME", "TMPDIR", "USER"):
        monkeypatch.delenv(name, raising=False)
        assert shared.pids() == before
        monkeypatch.setenv(name, str(tmp_path))
        assert shared.pids() == before
    assert shared("up")[0] == 0
    assert shared.pids() == before


def test_up_waits_for_a_supervisord_that_was_paused(shared):
    before = shared.pids()
    os.kill(before["supervisord"], signal.SIGSTOP)

    assert shared("up")[0] == 0

    assert shared.pids() == before


@contextmanager
def stalled(pids, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(xmlrpc, "TIMEOUT_SECONDS", 0.05)
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            wait_paused(list(map(identify, pids)), BOUND_S)
            yield
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)


@pytest.mark.parametrize("names", [["supervisord"], ["supervisord", "n1", "gateway"]])
def test_a_stalled_supervisord_is_only_said_not_to_answer(shared, monkeypatch, names):
    with stalled([shared.pids()[name] for name in names], monkeypatch):
        for command in ("kill n1", "start", "restart n1", "heal", "faults", "disk n1 --full"):
            code, _, err = shared(*command.split())
            assert (code, "supervisord runs, but does not answer" in err) == (75, True)
        assert "supervisord runs, but does not answer" in shared("status")[1]
        assert shared("env")[0] == 0
        steps = shared.document("up", "--dry-run")["steps"]
        assert [step["action"] for step in steps] == ["reach_supervisor"]


def test_a_stalled_cluster_is_not_called_down(shared, monkeypatch):
    with stalled(list(shared.pids().values()), monkeypatch):
        status = shared.document("status", code=69)
        waited = shared.document("wait", "--timeout", "1ms", code=75)

    assert (status["assessment"]["verdict"], status["gateway"]["state"]) == ("unknown", "silent")
    assert "no leader answers" in waited["message"]


def test_running_and_new_processes_log_after_their_logs_were_deleted(shell):
    logs = shell.folder / ".cluster/logs"
    shell.settled("n1")
    delete_in_use(logs)

    shell.document("add")

    for name in ("n1", "n2", "supervisord"):
        assert shell.document("logs", name)["logs"][0]["lines"]
    shell.document("down")
    (logs / "n2.log").unlink()
    code, _, err = shell("logs")
    assert (code, "there is no log of n2" in err) == (0, True)
    assert shell("logs", "n2")[0] == 1


def test_up_names_the_command_that_stops_the_cluster_with_its_ports(shell, tmp_path):
    (tmp_path / "other").mkdir()
    other = Shell(tmp_path / "other", YAML.replace("auto", str(shell.remembered()["base_port"])))

    advice = other("up")[2].splitlines()[1].strip().partition("   ")[0]

    assert other(*advice.split()[1:])[0] == 0
    other.document("up")


def test_a_dry_run_does_not_wait_for_a_paused_supervisord(shared, monkeypatch):
    pid = shared.pids()["supervisord"]
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_paused([identify(pid)], BOUND_S)
        monkeypatch.setattr(Supervisor, "_call", lambda *_: pytest.fail("it can't answer"))
        plan = shared.document("up", "--dry-run")
    finally:
        os.kill(pid, signal.SIGCONT)

    assert plan["steps"][0]["action"] == "reach_supervisor"


def test_a_cluster_is_left_alone_from_a_container_with_process_ids_of_its_own(shared):
    """There, the pids of the cluster belong to other programs."""
    inside = ["unshare", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*inside, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("needs root for a pid namespace")
    before = shared.pids()
    for verb in ("pause n1", "kill n1", "down", "up", "status"):
        done = subprocess.run(
            [*inside, sys.executable, "-P", "-m", "orchestrator.cli", *verb.split()],
            cwd=shared.folder,
            env={**os.environ, "PYTHONPATH": str(shared.root)},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 69, (verb, done.stdout, done.stderr)
        assert "container" in done.stderr
    assert shared.pids() == before
    assert shared.status("ok")


def test_a_cluster_in_a_folder_of_the_same_name_in_another_container_is_another_one(tmp_path):
    """The containers share process ids and the network, as with `docker run --pid=host`."""
    inside = ["unshare", "--mount"]
    (tmp_path / "app").mkdir()
    mount = f'mount -t tmpfs none "{tmp_path}/app"'
    if subprocess.run([*inside, "sh", "-c", mount], capture_output=True, check=False).returncode:
        pytest.skip("needs root for a mount namespace")
    outer = Shell(tmp_path / "app", YAML)
    script = 'cd "$1/app" && printf "$2" >cluster.yaml && exec "$3" -P -m orchestrator.cli up'
    subprocess.run(
        [*inside, "sh", "-c", f"{mount} && {script}", "sh", tmp_path, YAML, sys.executable],
        env={**os.environ, "PYTHONPATH": str(outer.root)},
        capture_output=True,
        check=True,
    )
    clusters = outer.document("ps", "--all")["clusters"]
    run = next(one for one in clusters if one["state"] == str(tmp_path / "app/.cluster"))
    try:
        assert run["foreign"]
        assert outer("status")[0] == 69
        assert outer("up")[0] == 0
        assert outer("down")[0] == 0
        assert len(processes_of_run(run["run_id"])) == 2
    finally:
        assert outer("down", "--run", run["run_id"])[0] == 0
    assert processes_of_run(run["run_id"]) == []


def test_a_cluster_outlives_the_mount_through_which_it_was_started(tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "mounted").mkdir()
    shell = Shell(tmp_path / "app", YAML)
    mount = ["mount", "--bind", str(shell.folder), str(tmp_path / "mounted")]
    if subprocess.run(mount, capture_output=True, check=False).returncode != 0:
        pytest.skip("needs root for a mount")
    try:
        assert folder(tmp_path / "mounted")("up")[0] == 0
    finally:
        subprocess.run(["umount", "--lazy", str(tmp_path / "mounted")], check=True)
    before = shell.pids()

    assert shell.status("ok")
    assert shell("up")[0] == 0
    assert shell.pids() == before
    run_id = shell.remembered()["run_id"]
    assert shell("down")[0] == 0
    assert processes_of_run(run_id) == []


@pytest.mark.parametrize(
    ("change", "place", "options"),
    [
        ("rm cluster.yaml; mkdir sub", "app/sub", ()),
        ("rm cluster.yaml", ".", ("--file", "app/cluster.yaml")),
        # A running node can create a file while its folder is being emptied.
        ("rm cluster.yaml; until rm -rf .cluster; do :; done", "app", ()),
        ("ln -sf missing cluster.yaml", "app", ()),
        ("echo '<<<<<<< [' > cluster.yaml", "app", ()),
    ],
)
def test_down_stops_a_cluster_whose_file_is_missing_or_invalid(
    shell, tmp_path, monkeypatch, change, place, options
):
    run_id = shell.remembered()["run_id"]
    subprocess.run(["sh", "-ec", change], cwd=shell.folder, check=True)
    monkeypatch.chdir(tmp_path / place)
    try:
        code, out, err = run_here(*options, "down")

        assert (code, processes_of_run(run_id)) == (0, []), (out, err)
    finally:
        run_here("down", "--run", run_id)
        shutil.rmtree(shell.folder)


def test_down_without_a_file_leaves_the_cluster_of_a_parent_folder_alone(shared):
    (shared.folder / "inner").mkdir()
    inner = Shell(shared.folder / "inner", YAML)
    assert inner("up")[0] == 0
    (inner.folder / "cluster.yaml").unlink()

    assert inner.document("down")["stopped"] == 1
    assert inner.document("down", "--wipe")["wiped"]

    assert shared("get", "k")[1] == "original\n"


def test_down_with_a_misspelt_file_stops_nothing(shared):
    assert shared("--file", "clustr.yaml", "down", "--wipe")[0] == 78
    assert shared("get", "k")[1] == "original\n"
