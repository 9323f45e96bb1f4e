"""A cluster of three standalone nodes, with or without keys."""

import os
import subprocess
import sys
from pathlib import Path
from random import SystemRandom
from typing import Final

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.client import Client, RequestError

from .system import ROOT, System

_START_SECONDS: Final = 60


class StandaloneNodes(System):
    """Nodes on loopback addresses of their own, with the durability ``fsync``."""

    driver = "ours_async"

    def __init__(self, name: str, *, has_keys: bool) -> None:
        super().__init__(name, "fsync")
        self._has_keys = has_keys

    @property
    def key(self) -> Path | str:
        """The credential file of a client, or "" if the nodes use no credentials."""
        return self.folder / "keys/client-admin.json" if self._has_keys else ""

    def start(self) -> None:
        """Start the nodes, and wait for a leader."""
        random = SystemRandom()
        prefix = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
        addresses = {f"n{number}": f"{prefix}.{number}" for number in (1, 2, 3)}
        command = ["node", "--join", ",".join(addresses.values())]
        if self._has_keys:
            CredentialFolder.create(self.folder / "keys", list(addresses))
            command += ["--keys", str(self.folder / "keys")]
        self.environment = {"RAFTCACHE_KEY": str(self.key)}
        for name, address in addresses.items():
            own = ["--name", name, "--listen", address, "--data", str(self.folder / name)]
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "orchestrator.cli", *command, *own],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
            )
            self.processes.append(process)
        self.target = self._wait([f"tcp://{address}:7400" for address in addresses.values()])

    def _wait(self, endpoints: list[str]) -> str:
        """Return the endpoint of the leader, once there is one."""
        with Client(endpoints, timeout=_START_SECONDS, key=self.key) as client:
            client.set("started", "yes")
            for endpoint in endpoints:
                try:
                    if client.status(endpoint, timeout=5)["role"] == "leader":
                        return endpoint
                except RequestError:
                    continue
        raise SystemExit(f"{self.name}: the leader has changed during the start; run it again")
