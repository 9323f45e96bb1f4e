"""A cluster that a release has started and that still runs, when the source is replaced by ours.

This is an upgrade as people do it: `git pull` in the project's folder, without a `down` before.
"""

import shutil

import pytest

from orchestrator.hosting.processes.ports import PortReservation
from orchestrator.hosting.processes.process import processes_of_run
from raftcache.client import Client
from tests.support.paths import ROOT
from tests.support.shell import Shell

from .releases import PACKAGES, RELEASES, check_out
from .situations import succeed

pytestmark = pytest.mark.processes

YAML = """\
cluster: upgraded
base_port: auto
gateway: {http: auto}
chaos: {enabled: true}
"""


@pytest.fixture(params=RELEASES)
def shell(request, tmp_path, monkeypatch):
    """A cluster that a release has started; commands are ours from now on."""
    check_out(request.param, tmp_path)
    shell = Shell(tmp_path, YAML, root=tmp_path)
    code, out, err = shell("up")
    try:
        assert code == 0, (out, err)
        assert shell("set", "greeting", "hello")[0] == 0
        for package in PACKAGES:
            shutil.rmtree(tmp_path / package)
            shutil.copytree(ROOT / package, tmp_path / package)
        monkeypatch.chdir(tmp_path)
        yield shell
    finally:
        shell.end()


def keepers(shell):
    """Return the processes but the gateway, which `up` restarts with the settings of today."""
    return {name: pid for name, pid in shell.pids().items() if name != "gateway"}


def test_released_cluster_can_be_used_upgraded_and_stopped(shell):
    before = keepers(shell)

    succeed(
        *("status", "wait", "ps", "env", "up", "up --dry-run", "logs", "events --for 1ms"),
        *("get greeting", "set a b", "incr hits", "delete a", "keys", "watch -n 1 --from-rev 1"),
        *("lock job -- true", "snapshot save kept", "faults", "heal", "resume", "start"),
    )
    with Client.local(shell.folder) as cache:
        assert cache.get("greeting") == b"hello"
    assert keepers(shell) == before, "no command has ended or restarted a node"

    assert sorted(shell.document("restart", "--rolling")["nodes"]) == ["n1", "n2", "n3"]
    after = keepers(shell)
    assert all(after[name] != before[name] for name in ("n1", "n2", "n3"))
    assert shell("get", "greeting")[1] == "hello\n"

    run_id = shell.remembered()["run_id"]
    assert shell.document("down")["stopped"] == 3
    assert processes_of_run(run_id) == []
    with pytest.raises(OSError, match="in use"):  # No test in another process can take its ports.
        PortReservation("127.0.0.1", shell.remembered()["base_port"]).close()
    shell.document("up")
    assert shell("get", "greeting")[1] == "hello\n"


def test_released_cluster_supports_node_and_membership_commands(shell):
    succeed(
        *("kill leader", "start", "stop one-follower", "start", "restart n1", "transfer"),
        *("pause leader", "resume", "partition leader followers", "heal", "isolate leader", "heal"),
        *("link all all --delay 1ms", "heal", "add", "remove n2", "replace n3", "scale 3"),
    )

    assert shell.status("ok")["leader"]
    assert shell("get", "greeting")[1] == "hello\n"
