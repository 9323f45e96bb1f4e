"""`status` and the log tell a kill for lack of memory from other kills."""

import psutil
import pytest

from orchestrator.hosting.processes.process import wait_paused
from raftcache.common.formats.incidents import OUT_OF_MEMORY
from raftcache.common.system.process_state import identify
from tests.support.host_memory import count_kills, imitate_container
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes


def test_only_the_kill_that_the_kernel_counts_is_named(shell, monkeypatch, tmp_path):
    imitate_container(monkeypatch, tmp_path / "proc", 512)
    code, _, notes = shell("up")
    assert (code, notes.count("warning: a full cache")) == (0, 1)
    assert notes.count("bulk writes can exhaust") == 1
    first, second = (psutil.Process(shell.pids()[name]) for name in ("n1", "n2"))

    supervisor = first.parent()
    supervisor.suspend()  # The kernel counts and kills in one step.
    wait_paused([identify(supervisor.pid)], BOUND_S)
    first.kill()
    count_kills(tmp_path / "proc", 1)
    supervisor.resume()
    wait_until(lambda: f"n1 {OUT_OF_MEMORY}" in shell("logs", "n1")[1], "n1 is reported")
    second.kill()
    wait_until(lambda: "n2 has crashed" in shell("logs", "n2")[1], "n2 is reported")

    assert list(shell.status("ok")["out_of_memory"]) == ["n1"]
    shell.document("kill", "n3")
    status = shell("status")[1]
    assert f"n1 {OUT_OF_MEMORY} at " in status
    assert status.count(OUT_OF_MEMORY) == 1
