"""An interrupted ``bin/test`` leaves no cluster and no namespace."""

import os
import signal
import subprocess
from pathlib import Path

import psutil
import pytest

from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until
from tests.system.hosts.network import missing

pytestmark = pytest.mark.processes

INTERRUPTED_SETUP = """
import os, pathlib, signal, subprocess, pytest
from tests.support.paths import ROOT
from tests.system.hosts.network import Network

HERE = pathlib.Path(__file__).parent

@pytest.fixture
def unfinished():
    signal.signal(signal.SIGINT, lambda *_: os._exit(1))
    network = Network(HERE, 1)
    (HERE / "cluster.yaml").write_text("nodes: 1")
    subprocess.run([ROOT / "bin/cluster", "--file", HERE / "cluster.yaml", "up"], check=True)
    (HERE / "ready").write_text(network.prefix)
    while True:
        signal.pause()

def test_never_starts(unfinished):
    pass
"""


def test_ctrl_c_during_the_setup_of_a_fixture_leaves_nothing(tmp_path):
    if reason := missing():
        pytest.skip(reason)
    (tmp_path / "test_a.py").write_text(INTERRUPTED_SETUP)
    ready = tmp_path / "ready"
    ready.touch()

    command = [ROOT / "bin/test", tmp_path / "test_a.py"]
    with subprocess.Popen(command, start_new_session=True) as run:
        try:
            prefix = wait_until(ready.read_text, "the cluster runs")
            processes = psutil.Process(run.pid).children(recursive=True)
            namespaces = list(Path("/var/run/netns").glob(f"{prefix}[a-z]*"))
            assert any("raftcache.node" in process.cmdline() for process in processes)
            assert namespaces
        finally:
            os.killpg(run.pid, signal.SIGINT)
        assert run.wait(BOUND_S) == 130

    assert [process for process in processes if process.is_running()] == []
    assert [path for path in namespaces if path.exists()] == []
    assert list(Path("/etc/netns").glob(f"{prefix}[a-z]*")) == []
