"""Redis: one process, without replication."""

import shutil
import subprocess
import time

from .system import System, free_ports, how_to_install
from .work import CACHE_BYTES

START_SECONDS_MAX = 10.0


class Redis(System):
    """One server. With durability ``fsync`` it syncs every write."""

    driver = "redis"
    mixes = ("set", "get")

    def missing(self) -> str:
        """Look for the server and its benchmark."""
        if shutil.which("redis-server") and shutil.which("redis-benchmark"):
            return how_to_install("redis", "'redis[hiredis]'") if self.is_cache else ""
        return "Debian's package redis-server"

    def start(self) -> None:
        """Start it, and wait until it accepts connections."""
        [port] = free_ports(1)
        self.target = str(port)
        command = ["redis-server", "--port", self.target, "--dir", str(self.folder), "--save", ""]
        if self.durability == "fsync":
            command += ["--appendonly", "yes", "--appendfsync", "always"]
        if self.is_cache:
            command += ["--maxmemory", str(CACHE_BYTES), "--maxmemory-policy", "volatile-lru"]
        self.processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        ping = ["redis-cli", "-p", self.target, "ping"]
        deadline = time.monotonic() + START_SECONDS_MAX
        while subprocess.run(ping, capture_output=True, check=False).returncode:
            if time.monotonic() > deadline:
                raise SystemExit(f"redis does not answer after {START_SECONDS_MAX:g} s")
            time.sleep(0.05)
