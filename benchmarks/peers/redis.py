"""Redis: one process, without replication."""

import shutil
import subprocess
import time

from .system import System, free_ports, how_to_install
from .work import CACHE_BYTES

HOST = "127.0.0.1"
START_SECONDS_MAX = 10.0
SYNC_EVERY_WRITE = "appendonly yes\nappendfsync always\n"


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
        """Start the server, and wait until it accepts connections."""
        [port] = free_ports(1)
        self.target = str(port)
        settings = 'save ""\n'
        if self.durability == "fsync":
            settings += SYNC_EVERY_WRITE
        if self.is_cache:
            settings += f"maxmemory {CACHE_BYTES}\nmaxmemory-policy volatile-lru\n"
        self._start_server(port, settings)

    def _start_server(self, port: int, settings: str, *flags: str) -> None:
        """Start a process with these lines in its redis.conf, and wait until it answers."""
        folder = self.folder / str(port)
        folder.mkdir()
        file = folder / "redis.conf"
        file.write_text(f"bind {HOST}\nport {port}\n{settings}")
        command = ["redis-server", str(file), *flags]
        self.processes.append(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL))
        ping = ["redis-cli", "-p", str(port), "ping"]
        deadline = time.monotonic() + START_SECONDS_MAX
        while subprocess.run(ping, capture_output=True, check=False).returncode:
            if time.monotonic() > deadline:
                raise SystemExit(f"redis does not answer after {START_SECONDS_MAX:g} s")
            time.sleep(0.05)
