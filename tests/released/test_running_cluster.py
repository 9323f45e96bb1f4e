"""An upgrade with `git pull`: the source is replaced while the cluster of a release runs."""

import shutil

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.processes.ports import PortReservation
from orchestrator.hosting.processes.process import processes_of_run
from raftcache.client import Client
from raftcache.common.upgrades import UPGRADE_PATH
from tests.support.paths import ROOT
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .releases import PACKAGES, PREVIOUS_RELEASE, check_out
from .situations import succeed

pytestmark = pytest.mark.processes

YAML = """\
cluster: upgraded
base_port: auto
gateway: {http: auto}
chaos: {enabled: true}
"""
FULL_RESTART = "bin/cluster down && bin/cluster up"
JOB_DATABASE = "cache: {never_evict: [0]}\n"
"""No command times out in a job database, however busy the host is."""


@pytest.fixture
def release():
    return PREVIOUS_RELEASE


@pytest.fixture
def yaml():
    return YAML


@pytest.fixture
def shell(release, yaml, tmp_path, monkeypatch):
    """Start a cluster with a release, then replace its source with the current one."""
    check_out(release, tmp_path)
    # Right after a release, both sources are equal. A further file gives the nodes another build.
    (tmp_path / "raftcache/before_upgrade.py").touch()
    shell = Shell(tmp_path, yaml, root=tmp_path)
    code, out, err = shell("up")
    try:
        assert code == 0, (out, err)
        with Client.local(tmp_path, timeout=BOUND_S) as cache:
            cache.set("greeting", "hello")
        for package in PACKAGES:
            shutil.rmtree(tmp_path / package)
            shutil.copytree(ROOT / package, tmp_path / package)
        shell.root = ROOT  # Commands now run in this process.
        monkeypatch.chdir(tmp_path)
        yield shell
    finally:
        shell.end()


def pids_without_gateway(shell):
    """Leave out the gateway, which `up` restarts with the current settings, and its children."""
    return {name: pid for name, pid in shell.pids().items() if "gateway" not in name}


def test_released_cluster_can_be_used_upgraded_and_stopped(shell):
    before = pids_without_gateway(shell)

    succeed(
        *("status", "wait", "ps", "env", "up", "up --dry-run", "logs", "events --for 1ms"),
        *("get greeting", "set a b", "incr hits", "delete a", "keys", "watch -n 1 --from-rev 1"),
        *("lock job -- true", "snapshot save kept", "faults", "heal", "resume", "start"),
        *("transfer", "pause one-follower", "resume", "link all all --delay 1ms", "heal", "wait"),
    )
    with Client.local(shell.folder, timeout=BOUND_S) as cache:
        assert cache.get("greeting") == b"hello"
    assert pids_without_gateway(shell) == before, "no command has ended or restarted a node"

    outdated = {one["name"]: one["command"] for one in shell.status("ok")["differences"]}
    assert outdated.keys() >= {"n1", "n2", "n3"}
    assert set(outdated.values()) == {"bin/cluster restart --rolling"}

    (shell.folder / "cluster.yaml").write_text(f"{YAML}users: [1234]\n")  # The release refuses it.
    assert sorted(shell.document("restart", "--rolling")["nodes"]) == ["n1", "n2", "n3"]
    status = shell.status("ok")
    assert status["gateway"]["settings"]["users"] == "1234"
    assert (status["differences"], status["gateway"]["build"]) == ([], status["build"])
    after = pids_without_gateway(shell)
    assert all(after[name] != before[name] for name in ("n1", "n2", "n3"))
    assert shell("get", "greeting")[1] == "hello\n"

    run_id = shell.remembered()["run_id"]
    assert shell.document("down")["stopped"] == 3
    assert processes_of_run(run_id) == []
    with pytest.raises(OSError, match="in use"):  # No test in another process can take its ports.
        PortReservation("127.0.0.1", shell.remembered()["base_port"]).close()


def test_released_cluster_supports_node_and_membership_commands(shell):
    succeed(
        *("kill leader", "start", "stop one-follower", "start", "restart n1"),
        *("pause leader", "resume", "partition leader followers", "heal", "isolate leader", "heal"),
        *("add", "remove n2", "replace n3", "scale 3"),
    )

    assert shell.status("ok")["leader"]
    assert shell("get", "greeting")[1] == "hello\n"


@pytest.mark.parametrize("yaml", ["base_port: auto\nnodes: 1\n" + JOB_DATABASE], ids=["jobs"])
def test_clear_and_import_keep_the_jobs_of_released_nodes(shell, yaml):
    (file := shell.folder / "keys.csv").write_text("key,value\nredis/0/job,old\n")
    with Client.local(shell.folder, timeout=BOUND_S) as cache:
        cache.set_many({"redis/0/job": "new", "redis/1/page": ""})

        shell.document("import", str(file), code=1)

        assert (cache.clear(), cache.get("redis/0/job")) == (2, b"new")


def test_released_nodes_get_the_rules_of_overlapping_faults(shell):
    cluster = Cluster.at(shell.folder / "cluster.yaml")
    succeed("link all all --delay 1ms")
    lasting = cluster.status().faults

    succeed("link n1 n2 --drop 1% --for 1ms", "isolate n3 --for 1ms", "wait")
    assert cluster.status().faults == lasting != {}

    succeed("pause n3", "heal", "resume", "wait")
    assert cluster.status().faults == {}


@pytest.mark.parametrize("release", ["1.1.0"])  # The last release without `users`.
@pytest.mark.parametrize("yaml", ["base_port: auto\nnodes: 1\n"], ids=["one node"])
def test_a_new_setting_is_refused_while_another_installation_starts_the_nodes(shell, yaml):
    other_build = shell.folder / "raftcache/other_build.py"
    other_build.touch()
    settings = shell.folder / ".cluster/run/n1.json"
    (shell.folder / "cluster.yaml").write_text(yaml + JOB_DATABASE)
    succeed("up")  # The release knows this setting.
    before = shell.pids(), settings.read_text()
    (shell.folder / "cluster.yaml").write_text(yaml + "users: [1234]\n")

    for command in ("up", "restart --rolling"):
        code, _, error = shell(*command.split())
        assert code == 78, command
        assert "users: unknown" in error
        assert FULL_RESTART in error
    assert (shell.pids(), settings.read_text()) == before

    other_build.unlink()
    succeed("restart --rolling")
    assert "1234" in settings.read_text()


@pytest.mark.parametrize("release", ["1.0.0"])
def test_older_nodes_get_one_refusal_and_its_advice_upgrades_them(shell):
    succeed("stop n3", "export keys.jsonl", "snapshot save kept")
    before = shell.pids()
    remote = f"--endpoints {shell.remembered()['nodes'][0]['client']}"
    everywhere = ["wait", "remove n3", "transfer", "import keys.jsonl", "inspect memory", "queue"]

    for command in (
        *("up", "up --dry-run", "start", "restart n1", "restart --rolling"),
        *("add", "replace n3", "scale 5", "isolate n1", "disk n1 --full", "heal"),
        *everywhere,
        *(f"{command} {remote}" for command in everywhere),
    ):
        error = shell.document(*command.split(), code=78)
        assert error["message"].startswith("n1 runs 1.0.0+"), command
        assert UPGRADE_PATH in error["message"], command
        assert error["hint"] == ("" if remote in command else FULL_RESTART), command
    for command in ("status", f"status {remote}"):
        assert UPGRADE_PATH in " ".join(shell(*command.split())[1].split()), command
    assert shell.pids() == before

    succeed("down", "up")

    assert shell.status("ok")["differences"] == []
    assert shell("get", "greeting")[1] == "hello\n"
