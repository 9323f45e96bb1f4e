"""Standalone nodes, started with ``raftcache node`` on loopback addresses of their own."""

import os
import signal
import subprocess
import sys
from random import SystemRandom

import pytest

from raftcache.client import Client, RequestError
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

COMMAND = [sys.executable, "-m", "orchestrator.cli", "node"]


class Host:
    """An address with a disk, and the node that runs there."""

    def __init__(self, folder, address):
        self.address = address
        self.data = folder / address
        self.log = folder / f"{address}.log"
        self.process = None

    @property
    def endpoint(self):
        return f"tcp://{self.address}:7400"

    def start(self, *arguments, environment=None, before=()):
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
        return self.process.wait(60)

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.stop(signal.SIGKILL)

    def status(self):
        with Client(self.endpoint, exactly_once=False) as client:
            try:
                return client.status(self.endpoint, timeout=1)
            except RequestError:
                return {}

    def wait_for(self, role, *more):
        return wait_until(
            lambda: (found := self.status()).get("role") in {role, *more} and found,
            f"{self.address} is {role}",
        )


class Hosts:
    """Hosts that no other test uses: Linux accepts all of 127.0.0.0/8."""

    def __init__(self, folder):
        random = SystemRandom()
        self._prefix = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
        self._folder = folder
        self.all = []

    def add(self, count):
        first = len(self.all) + 1
        new = [Host(self._folder, f"{self._prefix}.{first + k}") for k in range(count)]
        self.all += new
        return new

    def cluster(self, count=3):
        """Start hosts that create a cluster, and return them once it has a leader."""
        hosts = self.add(count)
        for host in hosts:
            host.start("--join", self.addresses(hosts))
        wait_until(lambda: any(host.status().get("role") == "leader" for host in hosts), "a leader")
        return hosts

    @staticmethod
    def addresses(hosts):
        return ",".join(host.address for host in hosts)

    @staticmethod
    def client(hosts):
        return Client([host.endpoint for host in hosts])


@pytest.fixture
def hosts(tmp_path):
    found = Hosts(tmp_path)
    yield found
    for host in found.all:
        host.kill()
