"""Suggested commands work as printed, for each durability, from the folder of another cluster."""

import json
import os
import re
import shlex
import shutil
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from tests.support.folders_in_use import delete_in_use
from tests.support.shell import SMALL_LOG, Shell, cluster_in
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

OPTIONS = ["--file", "it's $my.yaml", "--state", "my state"]


class User:
    """Names a cluster with options, beside a cluster.yaml that no command may use."""

    def __init__(self, folder):
        self.shell = Shell(folder, "not valid")
        self.file, self.state = folder / OPTIONS[1], folder / OPTIONS[3]
        self.nodes = self.state / "nodes"
        self._settings = {"base_port": "auto"}

    def edit(self, durability=None, **settings):
        if durability:
            settings["storage"] = {"durability": durability, "segment": "64KiB"}
        self._settings |= settings
        self.file.write_text(json.dumps(self._settings))

    def begin(self, durability, nodes, **settings):
        self.edit(durability, nodes=nodes, **settings)
        self.type("up", "set key value")

    def type(self, *lines):
        for line in lines:
            self.shell.document(*OPTIONS, *line.split())

    def output(self, line):
        return "".join(self.shell(*OPTIONS, *line.split())[1:])

    def follow(self, line, expected):
        """Run the first commands that a command suggests, which must have the expected verbs."""
        output = self.output(line)
        found = re.search(r"  (bin/cluster .*?)(   |$)", output, re.MULTILINE)
        assert found, output
        commands = [shlex.split(command)[1:] for command in found[1].split(" && ")]
        verbs = [next(word for word in words if word not in OPTIONS) for words in commands]
        assert verbs == expected.split(), output
        for words in commands:
            self.shell.document(*words)

    def assert_repaired(self):
        wait_until(lambda: self.shell(*OPTIONS, "status")[0] == 0, "the cluster is ok")
        assert "bin/cluster" not in self.output("status")
        assert self.output("get key").strip() == "value"


@pytest.fixture
def user(tmp_path):
    user = User(tmp_path)
    yield user
    user.type("down")


BY_EXPORT = "export down up import"
LIMIT = {"limits": {"clients": 99}}
CHANGES = {
    ("fsync", 1): [
        (LIMIT, "status", "restart"),
        ({"restart": "never"}, "restart --rolling", "down up"),
        ({"cluster": "renamed"}, "up", "down up"),
        ({"durability": "memory"}, "up", "export up import"),
    ],
    ("os", 2): [({"chaos": {"enabled": True}}, "isolate n1", "restart")],
    ("memory", 1): [
        (LIMIT, "status", BY_EXPORT),
        ({"authentication": True}, "up", BY_EXPORT),
        ({"cluster": "renamed"}, "up", BY_EXPORT),
        ({"durability": "os"}, "up", "snapshot down snapshot up"),
    ],
    ("memory", 2): [(LIMIT, "restart --rolling", BY_EXPORT)],
    ("memory", 3): [(LIMIT, "restart all", "restart")],
}
"""For each kind of cluster: new settings, a command, and the verbs that it suggests."""


@pytest.mark.parametrize(("durability", "nodes"), CHANGES)
def test_a_setting_is_applied_without_a_loss(user, durability, nodes):
    user.begin(durability, nodes, chaos={"enabled": False})

    for settings, command, verbs in CHANGES[durability, nodes]:
        user.edit(**settings)
        user.follow(command, verbs)
        user.assert_repaired()


@pytest.mark.parametrize(
    ("durability", "deleted", "verbs"),
    [
        ("os", "run/supervisor.sock", "down up"),
        ("memory", "run/supervisor.sock", BY_EXPORT),
        ("fsync", ".", "snapshot down snapshot up"),
        ("memory", ".", BY_EXPORT),
        ("memory", "credentials/client-admin.json", "credentials credentials"),
    ],
)
def test_a_cluster_whose_files_were_deleted_keeps_its_keys(user, durability, deleted, verbs):
    user.begin(durability, 1, authentication="credentials" in deleted)
    (delete_in_use if deleted == "." else Path.unlink)(user.state / deleted)

    user.follow("status", verbs)

    user.assert_repaired()


@pytest.mark.parametrize(("durability", "verbs"), [("os", "down up"), ("memory", BY_EXPORT)])
def test_the_advice_for_a_new_name_keeps_an_edit_of_the_size(user, durability, verbs):
    user.begin(durability, 1)
    user.edit(nodes=3, cluster="renamed")
    assert f"write cluster: demo   in {user.file.name}" in user.output("up")

    user.follow("up", verbs)

    assert sorted(folder.name for folder in user.nodes.iterdir()) == ["n1", "n2", "n3"]


def test_a_restart_counts_the_nodes_that_have_lost_their_memory(user):
    user.begin("memory", 3)
    user.type("kill n1")

    assert "would lose all data" in user.output("restart n2 --rolling")
    user.follow("restart n2", "start")

    user.type("restart n2")
    user.assert_repaired()


def test_the_keys_of_a_minority_in_memory_reach_the_new_cluster(user):
    user.begin("memory", 2)
    (user.shell.folder / "rescue.snapshot").write_text("of an earlier outage")
    user.type("kill followers")

    assert "keep no data on disk" in user.output("recover --yes")
    user.follow("status", "snapshot down up import")

    user.assert_repaired()


def test_no_start_is_suggested_for_data_that_was_in_memory(user):
    user.begin("memory", 1)

    user.follow("kill n1", "up")
    user.type("kill n1")
    user.follow("start", "up")


def test_a_node_whose_files_are_back_is_started(user, tmp_path):
    user.begin("fsync", 1)
    absolute = shlex.join(["--file", str(user.file), "--state", str(user.state)])

    for lost in (user.nodes / "n1/wal-00000001.seg", user.nodes / "n1"):
        user.type("kill n1")
        lost.rename(tmp_path / "away")
        assert f"`bin/cluster {shlex.join(OPTIONS)} " in user.output("start"), "the node's hint"
        assert f"`bin/cluster {absolute} " in (user.state / "logs/n1.log").read_text()
        assert "--wipe" not in (user.state / "logs/n1.log").read_text()
        assert " recover " in user.output("status")
        shutil.rmtree(lost, ignore_errors=True)
        (tmp_path / "away").rename(lost)
        if lost.is_dir():  # as after a mount, the files are older than the refusal
            os.utime(user.state / "logs/n1.log")

        user.follow("status", "start")
        user.assert_repaired()


def test_a_node_suggests_no_options_unless_the_user_gives_them(tmp_path):
    with cluster_in(tmp_path, SMALL_LOG + "nodes: 1\nbase_port: auto\n") as shell:
        shell.document("kill", "n1")
        (tmp_path / ".cluster/nodes/n1/wal-00000001.seg").unlink()

        assert "`bin/cluster replace n1`" in shell("start")[2]
        assert "--file" not in (tmp_path / ".cluster/logs/n1.log").read_text()
        assert "`bin/cluster --state .cluster replace" in shell("logs", "--state", ".cluster")[1]


def test_running_nodes_whose_folders_were_deleted_are_restarted(user):
    user.begin("fsync", 3)
    for folder in list(user.nodes.iterdir()):
        delete_in_use(folder)
    wait_until(lambda: "n1,n2,n3" in user.output("status"), "all nodes have noticed it")

    user.follow("status", "restart")

    user.assert_repaired()


def test_voters_that_the_only_running_node_has_missed_are_started(user):
    user.begin("os", 3)
    user.type("stop n3", "scale 5", "kill all")
    for name in ("n1", "n2"):
        shutil.rmtree(user.nodes / name)

    user.follow("start n3", "start")
    user.follow("status", "start")

    user.assert_repaired()


def test_the_live_page_and_endpoints_name_their_cluster(user):
    user.begin("os", 1, gateway={"http": "auto"})
    state = json.loads((user.state / "cluster.json").read_text())
    token = (user.state / "http-token").read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = Request(f"http://{state['gateway']}/api/v1/command/resume", b"{}", headers)

    with urlopen(request, timeout=BOUND_S) as reply:  # noqa: S310 - our own gateway
        words = shlex.split(json.load(reply)["command"])
    assert words[1:] == ["--file", str(user.file), "--state", str(user.state), "resume"]

    address = state["nodes"][0]["client"].removeprefix("tcp://")
    assert (
        f"bin/cluster --endpoints {address} add"
        in user.shell("transfer", "--endpoints", address)[2]
    )
