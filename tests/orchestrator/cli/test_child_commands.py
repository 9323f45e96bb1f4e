"""Child commands address the cluster that the user has named, in any working directory."""

import json
import shlex
import sys

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.processes.child_environment import JOB_URL, child_environment
from tests.support.paths import ROOT
from tests.support.shell import SMALL_LOG, Shell, cluster_in

pytestmark = pytest.mark.processes

PYTHON = shlex.join(["env", f"PYTHONPATH={ROOT}", sys.executable, "-P"])
CLUSTER = f"{PYTHON} -m orchestrator.cli"
READ = "from raftcache import Client; print(Client.local().get('name').decode())"
SETTINGS = f"nodes: 1\nbase_port: auto\n{SMALL_LOG}"
STATE = "other folder/.cluster"
FILE = "other folder/cluster.yaml"
LOCAL = [["--state", STATE], ["--file", FILE], ["--file", FILE, "--state", STATE]]


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    """The default cluster, whose folder contains that of a cluster with authentication."""
    folder = tmp_path_factory.mktemp("children")
    (folder / FILE).parent.mkdir()
    with (
        cluster_in(folder, SETTINGS) as default,
        cluster_in((folder / FILE).parent, f"{SETTINGS}authentication: true\n") as other,
    ):
        default.document("set", "name", "default")
        other.document("set", "name", "other")
        yield default


@pytest.fixture
def remote(shell):
    [endpoint] = Cluster.at(shell.folder / FILE).client_endpoints
    return ["--endpoints", endpoint, "--key", f"{STATE}/credentials/client-admin.json"]


READ_EVERYWHERE = f'{CLUSTER} get name && cd / && {CLUSTER} get name && {PYTHON} -c "{READ}"'


@pytest.mark.parametrize("options", [*LOCAL, None])
def test_the_command_of_a_lock_uses_its_cluster(shell, remote, options):
    script = f"{CLUSTER} set --fence a b >/dev/null && {READ_EVERYWHERE}"

    result = shell(*(options or remote), "lock", "l", "--", "sh", "-c", script)

    assert result == (0, "other\n" * 3, "")


def test_a_step_uses_the_cluster_of_its_play(shell):
    (shell.folder / "read.sh").write_text(READ_EVERYWHERE)
    step = {"at": "0s", "run": "sh read.sh > read"}
    (shell.folder / "talk.yaml").write_text(json.dumps({"duration": "1s", "steps": [step]}))

    result = shell("--state", STATE, "chaos", "play", "talk.yaml", "--no-load")

    assert result[0] == 0, result
    assert (shell.folder / "read").read_text() == "other\n" * 3


@pytest.mark.parametrize("options", [LOCAL[0], None])
def test_a_child_can_name_another_cluster(shell, remote, options):
    script = f"""
        {CLUSTER} --file cluster.yaml get name
        RAFTCACHE_FILE=cluster.yaml {CLUSTER} get name
        {CLUSTER} --state .cluster lock l -- {CLUSTER} get name
        {CLUSTER} run --nodes 1 -- {CLUSTER} get name || echo missing
    """

    _, out, err = shell(*(options or remote), "lock", "l", "--", "sh", "-c", script)

    assert out.split() == ["default", "default", "default", "missing"], err


def test_the_child_of_a_remote_lock_does_not_stop_the_local_cluster(shell, remote):
    script = f"{CLUSTER} check && {CLUSTER} down --wipe"

    code, out, err = shell(*remote, "lock", "l", "--", "sh", "-c", script)

    assert (code, "cluster.yaml" in out, "--file" in err) == (69, True, True)
    assert shell("get", "name")[1] == "default\n"


def test_the_child_of_a_lock_manages_the_local_cluster_if_the_endpoints_are_its_own(shell):
    [endpoint] = Cluster.at(shell.folder / "cluster.yaml").client_endpoints

    code, _, err = shell("--endpoints", endpoint, "lock", "l", "--", "sh", "-c", f"{CLUSTER} up")

    assert code == 0, err


@pytest.mark.parametrize(("endpoints", "is_kept"), [("b:1,c:1", True), ("c:1", False)])
def test_a_gateway_is_inherited_only_within_its_cluster(monkeypatch, endpoints, is_kept):
    monkeypatch.setenv("RAFTCACHE_FILE", "outer.yaml")
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", "a:1,b:1")
    monkeypatch.setenv(JOB_URL, "redis://a:2/15")

    assert (JOB_URL in child_environment({"RAFTCACHE_ENDPOINTS": endpoints})) == is_kept


@pytest.mark.parametrize(
    ("options", "is_stored"), [(["--file", "cluster.yaml"], True), ([], False)]
)
def test_run_takes_the_limits_only_of_a_named_file(tmp_path, options, is_stored):
    shell = Shell(tmp_path, "limits: {value: 2MiB, request: 8MiB}\n")
    script = f"head -c 2097152 /dev/zero | {CLUSTER} set large -"

    code, _, err = shell(*options, "run", "--nodes", "1", "--", "sh", "-c", script)

    assert (code == 0) == is_stored, err
