"""Standalone nodes, started with ``raftcache node`` on loopback addresses of their own."""

import os
import signal
import subprocess
import sys
from random import SystemRandom

import pytest

from raftcache.client import Client, RequestError
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

PAUSE_S = 0.05
COMMAND = [sys.executable, "-m", "orchestrator.cli", "node"]


def own_network():
    """Return the first three parts of loopback addresses that no other test uses."""
    random = SystemRandom()
    return f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"


class Host:
    """An address with a disk, and the node that runs there."""

    def __init__(self, folder, address):
        self.address = address
        self.data = folder / address
        self.log = folder / f"{address}.log"
        self.process = None
        self.arguments = ()
        self.key = None
        """The credential with which its status is read."""

    @property
    def endpoint(self):
        return f"tcp://{self.address}:7400"

    def start(self, *arguments, environment=None, before=()):
        self.arguments = arguments
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*before, *COMMAND, "--data", str(self.data), "--listen", self.address, *arguments],
                env={**os.environ, **(environment or {})},
                cwd=ROOT,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        return self.process.wait(BOUND_S)

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.stop(signal.SIGKILL)

    def status(self):
        with Client(self.endpoint, key=self.key, exactly_once=False) as client:
            try:
                return client.status(self.endpoint, timeout=1)
            except RequestError:
                return {}

    def wait_for(self, role, *more):
        return wait_until(
            lambda: (found := self.status()).get("role") in {role, *more} and found,
            f"{self.address} is {role}",
            pause_s=PAUSE_S,
        )


class Hosts:
    """Hosts on loopback addresses: Linux accepts all of 127.0.0.0/8."""

    def __init__(self, folder):
        self._prefix = own_network()
        self._folder = folder
        self.all = []

    def add(self, count):
        first = len(self.all) + 1
        new = [Host(self._folder, f"{self._prefix}.{first + k}") for k in range(count)]
        self.all += new
        return new

    def cluster(self, count=3, *arguments, keys=None):
        """Start the nodes n1, n2 and so on, and return their hosts once all have caught up."""
        hosts = self.add(count)
        if keys:
            arguments += ("--keys", str(keys))
        for number, host in enumerate(hosts, 1):
            host.key = keys and keys / "client-admin.json"
            host.start("--join", self.addresses(hosts), "--name", f"n{number}", *arguments)
        self.wait_ready(hosts)
        return hosts

    @staticmethod
    def wait_ready(hosts):
        wait_until(
            lambda: all(host.status().get("caught_up") for host in hosts),
            "all nodes have caught up",
            pause_s=PAUSE_S,
        )

    def kill(self):
        for host in self.all:
            host.kill()

    @staticmethod
    def addresses(hosts):
        return ",".join(host.address for host in hosts)

    @staticmethod
    def client(hosts):
        return Client([host.endpoint for host in hosts], key=hosts[0].key, timeout=BOUND_S)


@pytest.fixture
def hosts(tmp_path):
    found = Hosts(tmp_path)
    yield found
    found.kill()
