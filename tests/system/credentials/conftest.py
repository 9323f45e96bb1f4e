"""A cluster of real processes that requires keys."""

import os
import signal
import subprocess
import sys
from random import SystemRandom

import pytest

from orchestrator.hosting.credentials.folder import CredentialFolder
from raftcache.client import Client, RequestError
from tests.support.paths import ROOT
from tests.support.waiting import wait_until


class KeyedCluster:
    """Three nodes on loopback addresses of their own, which read the same folder with keys."""

    def __init__(self, path):
        random = SystemRandom()
        prefix = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
        self.path = path
        self.addresses = {f"n{k}": f"{prefix}.{k}" for k in (1, 2, 3)}
        self.endpoints = {name: f"tcp://{one}:7400" for name, one in self.addresses.items()}
        self.keys = CredentialFolder.create(path / "keys", [*self.addresses])
        self.processes = {}

    def start(self, name):
        with (self.path / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                [
                    *(sys.executable, "-m", "orchestrator.cli", "node", "--name", name),
                    *("--data", self.path / name, "--listen", self.addresses[name]),
                    *("--join", ",".join(self.addresses.values()), "--keys", self.keys.path),
                ],
                cwd=ROOT,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=os.environ,
            )

    def stop(self, name, number=signal.SIGTERM):
        process = self.processes.pop(name)
        process.send_signal(number)
        process.wait(60)

    def restart(self, name):
        """Restart a node, and wait until it has caught up."""
        self.stop(name)
        self.start(name)
        wait_until(lambda: self.status(name).get("caught_up"), f"{name} is back")

    def file(self, name="admin"):
        return self.keys.path / f"client-{name}.json"

    def client(self, name="admin", **options):
        return Client([*self.endpoints.values()], key=self.file(name), **options)

    def status(self, name):
        endpoint = self.endpoints[name]
        with Client(endpoint, key=self.file(), exactly_once=False) as client:
            try:
                return client.status(endpoint, timeout=1)
            except RequestError:
                return {}


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    made = KeyedCluster(tmp_path_factory.mktemp("keyed"))
    for name in made.addresses:
        made.start(name)
    try:
        wait_until(lambda: all(made.status(one).get("caught_up") for one in made.addresses), "all")
        yield made
    finally:
        for name in [*made.processes]:
            made.stop(name, signal.SIGKILL)
