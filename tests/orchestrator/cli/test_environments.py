"""The command line where locale, Python's settings, file system or container are unusual."""

import errno
import os
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import pytest

from orchestrator.cli import main
from orchestrator.display import from_here
from orchestrator.hosting.processes.environment import program_environment
from orchestrator.hosting.processes.process import processes_of_run
from orchestrator.hosting.supervision import supervisord
from raftcache.client.discovery import NoLocalCluster, local_endpoints
from tests.support.leftovers import clean_up_after_the_run
from tests.support.paths import ROOT
from tests.support.programs import program
from tests.support.shell import Shell, cluster_in
from tests.support.users import is_root
from tests.support.waiting import wait_until

OLD_LOCALE = {"LC_ALL": "C", "PYTHONUTF8": "0"}
"""With these, Python reads and writes ASCII only."""


def test_settings_for_other_programs_do_not_reach_our_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """PYTHONWARNINGS=error would end a node at the first warning of a library."""
    monkeypatch.setenv("PYTHONWARNINGS", "error")
    monkeypatch.setenv("PYTHONHOME", "/nowhere")
    monkeypatch.setenv("PYTHONPYCACHEPREFIX", "/cache")
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    monkeypatch.setenv("LANG", "C")

    environment = program_environment()

    assert environment["LANG"] == "C"
    assert {name: text for name, text in environment.items() if name.startswith("PYTHON")} == {
        "PYTHONPATH": str(ROOT),
        "PYTHONPYCACHEPREFIX": "/cache",
        "PYTHONUTF8": "1",
    }


@pytest.mark.processes
def test_a_cluster_runs_in_any_folder_under_any_settings(tmp_path: Path) -> None:
    folder = tmp_path / f"Müller & Söhne's 50% %s ;a; #b $HOME\n{'x' * 90}"
    folder.mkdir()
    shell = Shell(folder, "base_port: auto\nnodes: 1\ngateway: {http: auto}\n")
    settings = {**OLD_LOCALE, "PYTHONWARNINGS": "error", "PYTHONDEVMODE": "1"}
    try:
        for words, expected in [
            (["up"], "is up"),
            (["set", "kürbis", "süß"], "created"),
            (["keys"], "kürbis"),
        ]:
            with patch.dict(os.environ, settings), shell.running(*words) as process:
                out, err = process.communicate()
            assert (process.returncode, expected in out, "Warning" in err) == (0, True, False), err
        assert "restarted n1" in shell("restart")[1]
        assert "listens at" in shell("logs")[1]
        assert shell.status("ok")["gateway"]["state"] == "ready"
    finally:
        shell.end()


def test_a_socket_is_renamed_where_a_file_can_have_only_one_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise supervisord would retry the hard link for ever."""

    def refuse(_source: str, _target: str) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "link", refuse)
    (tmp_path / "temporary").write_text("the socket")

    supervisord.rename_socket(str(tmp_path / "temporary"), str(tmp_path / "socket"))

    assert (tmp_path / "socket").read_text() == "the socket"


def test_a_socket_that_is_there_is_left_to_supervisord(tmp_path: Path) -> None:
    (tmp_path / "temporary").touch()
    (tmp_path / "socket").write_text("another")

    with pytest.raises(FileExistsError):
        supervisord.rename_socket(str(tmp_path / "temporary"), str(tmp_path / "socket"))

    assert (tmp_path / "socket").read_text() == "another"


@pytest.fixture
def fuse_folder(tmp_path):
    disk, mounted = tmp_path / "disk", tmp_path / "mounted"
    disk.mkdir()
    mounted.mkdir()
    clean_up_after_the_run("umount", "--lazy", mounted)
    if subprocess.run([program("bindfs", "system"), disk, mounted], check=False).returncode:
        pytest.skip("needs a kernel with FUSE")
    yield mounted
    subprocess.run(["umount", "--lazy", mounted], check=True)


@is_root
@pytest.mark.processes
def test_a_cluster_runs_and_keeps_its_data_in_a_fuse_folder(fuse_folder):
    with cluster_in(fuse_folder, "nodes: 1\nbase_port: auto\ngateway: {http: auto}\n") as shell:
        for command in ("set greeting hello", "restart gateway", "down", "up"):
            assert shell(*command.split())[0] == 0

        assert shell("get", "greeting")[1].strip() == "hello"


FIRST_PROCESS = """
import os, signal, subprocess, sys, time
from orchestrator.cli.first_process import run_in_child

assert os.getpid() == 1
code = run_in_child()
if code is not None:
    sys.exit(code)
orphan = int(subprocess.check_output(["sh", "-c", "sleep 0.1 >&- & echo $!"]))
while os.path.exists(f"/proc/{orphan}"):
    time.sleep(0.01)
signal.signal(signal.SIGTERM, lambda *_: os._exit(7))
os.kill(1, signal.SIGTERM)
while True:
    signal.pause()
"""


@pytest.mark.processes
def test_the_first_process_of_a_container_reaps_orphans_and_forwards_signals() -> None:
    container = ["unshare", "--map-root-user", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*container, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs a kernel with user namespaces")

    done = subprocess.run(
        [*container, sys.executable, "-c", FIRST_PROCESS], cwd=ROOT, timeout=60, check=False
    )

    assert done.returncode == 7


@pytest.mark.processes
def test_up_in_the_foreground_leaves_nothing_when_it_is_ended_while_it_starts(
    tmp_path: Path,
) -> None:
    shell = Shell(tmp_path, "base_port: auto\nnodes: 1\n")

    with shell.running("up", "--foreground") as process:
        run_id = wait_until(
            lambda: (tmp_path / ".cluster/cluster.json").exists() and shell.remembered()["run_id"],
            "the cluster is being started",
        )
        process.send_signal(signal.SIGTERM)
        _, err = process.communicate(timeout=60)

    assert process.returncode in {0, 130}, err
    assert processes_of_run(run_id) == []


def test_a_deleted_working_directory_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()

    for words in (["status"], ["--state", "relative", "status"]):
        assert main(words) == 69
        assert capsys.readouterr().err.startswith("bin/cluster: the current folder was deleted\n")
    with pytest.raises(NoLocalCluster, match="the working directory was deleted"):
        local_endpoints()

    (tmp_path / "cluster.yaml").touch()
    assert main(["--file", str(tmp_path / "cluster.yaml"), "check"]) == 0
    assert from_here(tmp_path / "logs") == str(tmp_path / "logs")


def test_a_folder_whose_name_is_not_utf_8_is_refused_in_a_sentence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / os.fsdecode(b"M\xfcller")
    folder.mkdir()
    (folder / "cluster.yaml").write_text("base_port: auto\n")
    monkeypatch.chdir(folder)

    assert main(["up"]) == 78

    assert "is not valid UTF-8\n  rename the folder\n" in capsys.readouterr().err
    assert not (folder / ".cluster").exists()
