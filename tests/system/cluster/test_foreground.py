"""`up --foreground` knows what became of its cluster, also if files are lost or moved."""

import os
import signal

import pytest

from orchestrator.hosting.processes.process import processes_of_run
from tests.support.folders_in_use import delete_in_use
from tests.support.shell import SMALL_LOG, Shell
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

HARMS = {
    "missing": lambda state: (state / "cluster.json").unlink(),
    "damaged": lambda state: (state / "cluster.json").write_text("{"),
    "deleted": delete_in_use,
}


@pytest.fixture
def shell(tmp_path):
    (tmp_path / "project").mkdir()
    return Shell(tmp_path / "project", SMALL_LOG + "nodes: 1\nbase_port: auto\n")


@pytest.fixture
def foreground(shell):
    with shell.running("up", "--foreground") as process:
        assert any("showing logs" in line for line in process.stderr)
        yield process
    shell("down")


@pytest.mark.parametrize("harm", HARMS)
def test_a_crash_of_supervisord_is_an_error(shell, foreground, harm):
    supervisor = shell.remembered()["supervisor"]["pid"]
    HARMS[harm](shell.folder / ".cluster")

    os.kill(supervisor, signal.SIGKILL)

    assert "supervisord has ended" in foreground.stderr.readline()
    assert foreground.wait(BOUND_S) == 69


@pytest.mark.parametrize(
    ("harm", "command"), [("missing", "down"), ("damaged", "down --wipe"), ("deleted", "down")]
)
def test_down_is_no_crash(shell, foreground, harm, command):
    HARMS[harm](shell.folder / ".cluster")

    shell.document(*command.split())

    assert "was taken down" in foreground.stderr.readline()


def test_a_signal_stops_the_cluster_in_a_renamed_folder(shell, foreground):
    run_id = shell.remembered()["run_id"]
    shell.folder = shell.folder.rename(shell.folder.with_name("renamed"))

    foreground.terminate()

    assert foreground.wait(BOUND_S) == 0
    assert not processes_of_run(run_id)
