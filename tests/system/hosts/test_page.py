"""The commands of docs/operate/several-machines.md, typed on hosts with these names."""

import re
import shutil
import subprocess
import sys

import pytest

from orchestrator.verification.chaos.load.recording import HistoryRecorder
from tests.released.releases import PREVIOUS_RELEASE, check_out
from tests.support.pages import files
from tests.support.paths import ROOT
from tests.support.programs import PYTHON_SHEBANG
from tests.support.waiting import wait_until

from .recorded import check, wait_for_more, working

pytestmark = pytest.mark.processes

PAGE = ROOT / "docs" / "operate/several-machines.md"
BLOCK = re.compile(r"^```sh example\n# on ([\w.]+)[^\n]*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SCP = """{shebang}
import os, shutil, sys
*sources, target = [one for one in sys.argv[1:] if one != "-r"]
host, _, path = target.partition(":")
for source in sources:
    copy = shutil.copytree if os.path.isdir(source) else shutil.copy
    name = path or os.path.basename(source)
    copy(source, os.path.join("{folder}", host.partition(".")[0], name))
"""


@pytest.fixture
def programs(tmp_path):
    """Commands as they are on a host with the package; `scp` copies between the hosts here."""
    folder = tmp_path / "bin"
    folder.mkdir()
    python = sys.executable
    raftcache = f'#!/bin/sh\nPYTHONPATH="{ROOT}" exec "{python}" -m orchestrator.cli "$@"\n'
    for name, text in {
        "raftcache": raftcache,
        "scp": SCP.format(shebang=PYTHON_SHEBANG, folder=tmp_path),
    }.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return folder


def chapters():
    """Return the title and the blocks of each chapter: the host, and its commands."""
    for chapter in PAGE.read_text(encoding="utf-8").split("\n## ")[1:]:
        yield chapter.partition("\n")[0], BLOCK.findall(chapter)


class Terminals:
    """Types the commands of the page. Each host has its own folder."""

    def __init__(self, network, programs):
        self.hosts = {host.dns_name: host for host in network.hosts[:3]}
        self.hosts["admin.example"] = network.hosts[3]
        self.path = f"export PATH={programs}:$PATH\n"

    def type(self, name, text):
        """Run commands on a host, and return what they print; a node is left running."""
        host = self.hosts[name]
        with host.log.open("ab") as log:
            if text.startswith("raftcache node"):
                command = f"{self.path}exec {text}"
                host.process = host.run("sh", "-c", command, stdout=log, stderr=log)
                return ""
            output = host.folder / "printed"
            with output.open("wb") as file:
                process = host.run("sh", "-ec", self.path + text, stdout=file, stderr=log)
                assert process.wait(60) == 0, host.log.read_text()
            return output.read_text()

    def wait_until_ready(self):
        """Wait for the nodes that were started."""
        started = [host for host in self.hosts.values() if host.process is not None]
        wait_until(
            lambda: all("INFO ready" in host.log.read_text() for host in started),
            "all nodes are ready",
        )


def test_documented_three_host_setup_works(network, programs):
    [prepare, (host, start), use] = dict(chapters())["Three hosts"]
    starts = [(host.replace("n1", name), start.replace("n1", name)) for name in ("n1", "n2", "n3")]
    terminals = Terminals(network, programs)
    for name, text in files(PAGE):
        (terminals.hosts["admin.example"].folder / name).write_text(text)

    printed = ""
    for name, text in [prepare, *starts, use]:
        if not text.startswith("raftcache node"):
            terminals.wait_until_ready()
        printed = terminals.type(name, text)

    assert printed.splitlines()[-1] == "hello"
    for host in network.hosts[:3]:
        secrets = [*host.folder.rglob("node-*.json"), *host.folder.rglob("client-*.json")]
        assert [path.name for path in secrets] == [f"node-{host.name}.json"]


@pytest.fixture
def old_host(tmp_path):
    """A folder in which the previous release runs a cluster."""
    folder = tmp_path / "old"
    check_out(PREVIOUS_RELEASE, folder)
    (folder / "cluster.yaml").write_text("nodes: 3\n")
    command = folder / "bin" / "cluster"
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m orchestrator.cli "$@"\n')
    command.chmod(0o755)
    subprocess.run([command, "up"], cwd=folder, check=True, timeout=60)
    try:
        yield folder
    finally:
        subprocess.run([command, "down"], cwd=folder, check=True, timeout=60)


def test_a_cluster_of_the_release_moves_to_three_hosts(network, programs, old_host, tmp_path):
    """Clients write all the time: to the old host, and after the second move to the new ones."""
    [on_old] = dict(chapters())["Move a cluster from one host to three"]
    [_, (_, start), _] = dict(chapters())["Three hosts"]
    terminals = Terminals(network, programs)
    recorder = HistoryRecorder()
    key = str(network.client_key)
    settings = dict(files(PAGE))["node.yaml"]
    for host in network.hosts[:3]:
        (host.folder / "node.yaml").write_text(settings)
        for name in ("trusted.json", f"node-{host.name}.json"):
            shutil.copy(network.client_key.with_name(name), host.folder)

    def move(name):
        commands = terminals.path + on_old[1].replace("n3", name)
        subprocess.run(["sh", "-ec", commands], cwd=old_host, check=True, timeout=60)
        terminals.type(f"{name}.example", start.replace("n1", name))

    with working(recorder, [f"tcp://127.0.0.1:{port}" for port in (7401, 7402, 7403)]):
        wait_for_more(recorder)
        move("n3")
        wait_for_more(recorder)
        move("n2")
        network.leader()
    endpoints = [host.endpoint for host in network.hosts[:3]]
    with working(recorder, endpoints, key, value_bytes=24):
        wait_for_more(recorder)
        move("n1")
        terminals.wait_until_ready()
        wait_for_more(recorder)
    check(recorder, endpoints, key, tmp_path)
