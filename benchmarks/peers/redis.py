"""Redis: one process, without replication."""

import shutil
import subprocess
import time

from .system import System, free_ports, how_to_install
from .work import CACHE_BYTES

HOST = "127.0.0.1"
START_SECONDS_MAX = 120.0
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

    def save(self) -> None:
        """Write the data to the server's file."""
        if (reply := _ask(int(self.target), "save")) != "OK":
            raise SystemExit(f"redis did not save its data: {reply}")

    def shut_down(self) -> None:
        """Stop the server with SIGTERM, whereas :meth:`stop` kills it."""
        for process in self.processes:
            process.terminate()
            process.wait()

    def start_again(self) -> None:
        """Start the server after it has ended, and wait until it has loaded its file."""
        self.processes = []
        self._run_server(int(self.target))

    def _start_server(self, port: int, settings: str, *flags: str) -> None:
        """Start a process with these lines in its redis.conf, and wait until it answers."""
        folder = self.folder / str(port)
        folder.mkdir()
        (folder / "redis.conf").write_text(f"bind {HOST}\nport {port}\n{settings}")
        self._run_server(port, *flags)

    def _run_server(self, port: int, *flags: str) -> None:
        folder = self.folder / str(port)
        command = ["redis-server", str(folder / "redis.conf"), *flags]
        self.processes.append(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL))
        deadline = time.monotonic() + START_SECONDS_MAX
        while _ask(port, "ping") != "PONG":
            if time.monotonic() > deadline:
                raise SystemExit(f"redis does not answer after {START_SECONDS_MAX:g} s")
            time.sleep(0.05)


def _ask(port: int, command: str) -> str:
    arguments = ["redis-cli", "-p", str(port), command]
    return subprocess.run(arguments, capture_output=True, text=True, check=False).stdout.strip()
