"""The manual's recovery on several hosts and with systemd, with a restart after each step."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.credentials import CredentialFolder
from orchestrator.hosting.render.systemd import render_systemd
from tests.released.releases import PREVIOUS_RELEASE, check_out
from tests.support.pages import files
from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network

from .generated import systemd_commands
from .recovery import Observer, steps

pytestmark = pytest.mark.processes

NAMES = ("n1.example", "n2.example", "n3.example")


class Host:
    """A folder that simulates a host. Its node is started directly, with ``node.yaml``."""

    def __init__(self, name, addresses, folder):
        self.name = name
        self.address = addresses[name]
        self.folder = folder / name
        self.source = ROOT
        """The source folder of the installed release."""
        self._addresses = addresses
        self._process = None
        shutil.copytree(folder / "keys", self.folder)
        self._install()

    @property
    def is_running(self):
        return self._process is not None and self._process.poll() is None

    def start(self):
        if self.is_running:
            return
        arguments, variables = self._command()
        name = f"--name={self.name.partition('.')[0]}"
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "orchestrator.cli", *arguments, name],
                cwd=self.folder,
                env={**os.environ, **variables, "PYTHONPATH": str(self.source)},
                stdout=log,
                stderr=log,
            )

    def kill(self):
        if self.is_running:
            self._process.kill()
            self._process.wait()

    def lose_disk(self):
        self.kill()
        shutil.rmtree(self.folder / "data")

    def type(self, line):
        """Run a line of the manual; return whether it has succeeded."""
        for command in line.split(" && "):
            if command in {"# stop the node", "sudo systemctl stop raftcache"}:
                self.kill()
            elif command.startswith(("raftcache node --config", "sudo systemctl start")):
                self.start()
            # Skip `sync`, which would wait for the disk writes of all other tests.
            elif command != "sync" and self._run(command):
                return False
        return True

    def _run(self, command):
        local = self._local(command.replace("sudo ", "").replace("-o raftcache ", ""))
        return subprocess.run(["sh", "-ec", local], cwd=self.folder, check=False).returncode

    def _install(self):
        settings = dict(files(ROOT / "docs/operate/several-machines.md"))["node.yaml"]
        (self.folder / "node.yaml").write_text(self._local(settings))

    def _command(self):
        return ["node", "--config", "node.yaml", "--advertise", self.address], {}

    def _local(self, text):
        places = {
            **self._addresses,
            "0.0.0.0": self.address,  # noqa: S104 - it is replaced
            "127.0.0.1": self.address,
            "/etc/raftcache/keys": str(self.folder),
            "/etc/raftcache": str(self.folder),
            "/var/lib/raftcache": str(self.folder / "data"),
        }
        return re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], text)


class SystemdHost(Host):
    """A host whose node runs with the arguments of the generated unit, and with ``node.env``."""

    FILES = render_systemd(Spec(hosts=NAMES))

    def _install(self):
        (self.folder / "node.env").write_text(self._local(self.FILES[f"{self.name}.env"]))

    def _command(self):
        variables = (self.folder / "node.env").read_text()
        unit = self._local(self.FILES["raftcache.service"])
        (command,) = systemd_commands({"raftcache.service": unit, "node.env": variables})
        return command.arguments, command.environment


class Site:
    """Three hosts that run a cluster, and the manual's recovery steps for these hosts."""

    def __init__(self, kind, folder):
        network = own_network()
        addresses = {name: f"{network}.{place}" for place, name in enumerate(NAMES, 1)}
        CredentialFolder.create(folder / "keys", ["n1", "n2", "n3"])
        self.hosts = [kind(name, addresses, folder) for name in NAMES]
        self.observer = Observer([f"tcp://{each}:7400" for each in addresses.values()], folder)
        heading = "Recover with systemd" if kind is SystemdHost else "Recover by hand"
        self.lost, self.stopping, self.starting = steps(heading)

    def install(self, source):
        for host in self.hosts:
            host.source = source

    def restart(self, hosts):
        """Kill these nodes, and start them as after a boot."""
        for host in hosts:
            host.kill()
        for host in hosts:
            host.start()
        self.observer.wait_until_settled(lambda: sum(host.is_running for host in self.hosts))

    def follow(self, lines, hosts):
        """Run each line, restart the node, and run the line again, as after an interruption."""
        for host in hosts:
            for line in lines:
                assert host.type(line), line
                self.restart([host])
                assert host.type(line) or " mv -T " in line, line

    def save_backup(self):
        first, *others = self.hosts
        self.observer.save_and_spoil(first.folder / "backup.snapshot")
        for host in others:
            shutil.copy(first.folder / "backup.snapshot", host.folder)

    def check_recovered(self):
        self.observer.check_recovered()
        self.restart(self.hosts)
        self.observer.check_recovered()


@pytest.fixture
def source():
    """Return the source folder of the release that the cluster starts with."""
    return ROOT


@pytest.fixture(params=[Host, SystemdHost])
def site(request, tmp_path, source):
    made = Site(request.param, tmp_path)
    made.install(source)
    try:
        made.restart(made.hosts)
        made.observer.fill()
        yield made
    finally:
        for host in made.hosts:
            host.kill()


def test_the_data_of_the_last_disk_survives_a_restart_after_each_step(site):
    *lost, survivor = site.hosts
    for host in lost:
        host.lose_disk()
    site.restart(lost)

    site.follow(site.lost, [survivor])

    site.check_recovered()


def test_a_backup_is_restored_despite_a_restart_after_each_step(site):
    site.save_backup()

    site.follow(site.stopping, site.hosts)
    site.follow(site.starting, site.hosts)

    site.check_recovered()


@pytest.mark.parametrize("block", [0, 1], ids=["lost disks", "backup"])
def test_the_edit_of_the_settings_fails_if_the_folder_has_another_name(tmp_path, block):
    (tmp_path / "node.yaml").write_text("data: new\n")
    edit = steps("Recover by hand")[block][0]

    assert subprocess.run(["sh", "-c", edit], cwd=tmp_path, check=False).returncode == 1


class TestGoingBack:
    @pytest.fixture
    def source(self, tmp_path):
        check_out(PREVIOUS_RELEASE, tmp_path / "release")
        return tmp_path / "release"

    @pytest.mark.parametrize("site", [SystemdHost], indirect=True)
    def test_it_survives_a_restart_after_each_step_and_the_next_upgrade_is_quiet(
        self, site, source
    ):
        site.save_backup()
        site.install(ROOT)
        site.restart(site.hosts)
        # Restarts between these steps are already covered by the backup test.
        for host in site.hosts:
            for line in site.stopping:
                assert host.type(line), line
        site.install(source)

        site.follow(site.starting, site.hosts)

        site.observer.check_recovered()
        site.install(ROOT)
        site.restart(site.hosts)
        site.observer.check_recovered()
