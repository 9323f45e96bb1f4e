"""Systems under test, and how a load on them is measured."""

import importlib.util
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Self

import msgspec
import psutil

from .usage import written_bytes
from .work import CACHE_BYTES, CACHE_MIXES, MIXES, Sample, Work

ROOT = Path(__file__).resolve().parents[2]
_PROGRAMS = Path(__file__).parent


class System:
    """A system under test. A ``with`` block starts it, stops it, and removes its files."""

    driver: str
    """The function of ``driver`` that sends the load."""
    mixes: Sequence[str] = MIXES
    is_cache = False
    checkout = ROOT
    """The version of this project whose modules the driver imports."""
    environment: Mapping[str, str] = {}
    """Further environment variables of the driver, and of what ``run`` starts."""

    def __init__(self, name: str, durability: str) -> None:
        """``durability`` is ``fsync``, or ``memory``: no operation waits for a disk."""
        self.name = name
        self.durability = durability
        self.processes: list[subprocess.Popen[bytes]] = []
        self.pids: Sequence[int] = ()
        """The server processes, if they are not ``processes``."""
        self.target = ""
        """Where the driver connects."""

    def as_cache(self, driver: str = "") -> Self:
        """Configure the system for the cache workload: a memory limit and a blocking client."""
        self.is_cache = True
        self.mixes = tuple(CACHE_MIXES)
        self.driver = driver or f"{self.driver.partition('_')[0]}_blocking"
        return self

    def missing(self) -> str:
        """Return what must be installed first, or "" if nothing is missing."""
        return ""

    def start(self) -> None:
        """Start the system, and wait until it serves requests."""
        raise NotImplementedError

    def stop(self) -> None:
        """End its processes."""
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.communicate()

    def __enter__(self) -> Self:
        """Start it, with an empty folder."""
        if missing := self.missing():
            raise SystemExit(f"benchmarks/run: {self.name} needs {missing}")
        self.processes = []
        self.folder = Path(tempfile.mkdtemp(prefix="raftcache-bench-"))
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Stop it, and remove its files."""
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def run(self, program: str, *arguments: str) -> "subprocess.Popen[bytes]":
        """Start a program of this folder, which prints a line when it serves."""
        process = subprocess.Popen(
            [sys.executable, "-P", str(_PROGRAMS / program), *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=self._environment(),
        )
        self.processes.append(process)
        return process

    def measure(self, work: Work, driver: str = "") -> Sample:
        """Measure one load, which a process of its own generates."""
        command = [sys.executable, "-P", str(_PROGRAMS / "driver.py"), driver or self.driver]
        command += [self.target, msgspec.json.encode(work).decode()]
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=self._environment()) as process:
            try:
                return self.listen(process.stdout)
            finally:
                process.kill()

    def listen(self, output: IO[bytes] | None) -> Sample:
        """Read the results from a driver's output, and add the servers' resource usage."""
        assert output is not None, "the output is a pipe"
        pids = self.pids or [process.pid for process in self.processes]
        servers = [psutil.Process(pid) for pid in pids]
        self._expect(output, "begin")
        before = cpu_seconds(servers)
        written_before = written_bytes(pids)
        began = time.perf_counter()
        self._expect(output, "end")
        spent = cpu_seconds(servers) - before
        seconds = time.perf_counter() - began
        written = written_bytes(pids) - written_before
        sample = msgspec.json.decode(output.readline(), type=Sample)
        operations = sample.per_second * seconds
        return msgspec.structs.replace(
            sample,
            server_us=spent / operations * 1e6,
            operations=operations,
            written_bytes=written,
            resident_bytes=sum(server.memory_info().rss for server in servers),
        )

    def _environment(self) -> dict[str, str]:
        """Let a program import the modules of this version and of the benchmarks."""
        path = f"{self.checkout}:{ROOT}"
        return {**os.environ, "PYTHONPATH": path, **self.environment}

    def _expect(self, output: IO[bytes], word: str) -> None:
        line = output.readline().decode().strip()
        if line != word:
            raise SystemExit(f"{self.name}: the load generator printed {line!r}, not {word!r}")


class RaftCache(System):
    """A cluster of three nodes, of any version. ``leader`` is the leader's endpoint."""

    job_database: int | None = None
    settings = ""
    """Further lines of cluster.yaml."""

    def __init__(
        self, name: str, durability: str, driver: str = "ours_req", checkout: Path = ROOT
    ) -> None:
        super().__init__(name, durability)
        self.driver = driver
        self.checkout = checkout

    def start(self) -> None:
        """Start the cluster in a process that imports this version."""
        settings = f"storage: {{durability: {self.durability}}}\n{self.settings}"
        if self.is_cache:
            settings += f"cache: {{max_bytes: {CACHE_BYTES}B}}\n"
        elif self.job_database is not None:
            settings += f"cache: {{never_evict: [{self.job_database}]}}\n"
        line = first_line(self.run("cluster_process.py", settings))
        if not line:
            raise SystemExit(f"{self.name}: the cluster did not start; see the messages above")
        self.leader, self.pids, folder = json.loads(line)
        self.target = self.leader
        self.cluster_file = f"{folder}/cluster.yaml"

    def control(self, *arguments: str) -> None:
        """Run a command of this version's ``bin/cluster``."""
        file = self.cluster_file
        command = [sys.executable, "-P", "-m", "orchestrator.cli", *arguments, "--file", file]
        done = subprocess.run(
            command, env=self._environment(), capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise SystemExit(f"{self.name}: {arguments[0]} failed:\n{done.stdout}{done.stderr}")

    def stop(self) -> None:
        """End the input of the process, which then stops the cluster."""
        for process in self.processes:
            process.communicate()


class Gateway(RaftCache):
    """A cluster of three nodes with a Redis gateway."""

    def __init__(self, name: str, durability: str, checkout: Path = ROOT) -> None:
        super().__init__(name, durability, "redis", checkout)

    def missing(self) -> str:
        """Look for the client: redis-py for the cache workload, otherwise redis-benchmark."""
        if self.is_cache:
            return how_to_install("redis", "'redis[hiredis]'")
        return "" if shutil.which("redis-benchmark") else "Debian's package redis-tools"

    def start(self) -> None:
        """Start the cluster, then the gateway."""
        super().start()
        [process] = self.processes
        assert process.stdin is not None, "the input is a pipe"
        os.write(process.stdin.fileno(), b"\n")
        self.target = first_line(process).rpartition(":")[2]

    def gateway_processes(self) -> list[psutil.Process]:
        """Return the process that listens at the port, and its Lua processes."""
        process = listening_processes(int(self.target))[0]
        return [process, *process.children()]


def first_line(process: "subprocess.Popen[bytes]") -> str:
    """Return the next line that a process prints, or "" if the process has ended."""
    assert process.stdout is not None, "the output is a pipe"
    return process.stdout.readline().decode().strip()


def free_ports(count: int) -> list[int]:
    """Return ports that are free now."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [bound.getsockname()[1] for bound in sockets]
    for bound in sockets:
        bound.close()
    return ports


def how_to_install(module: str, package: str) -> str:
    """Return the command that installs a package for the benchmarks, or "" if it is installed."""
    if importlib.util.find_spec(module) is not None:
        return ""
    python = os.path.relpath(sys.executable)
    pip = f"{python} -m pip"
    if importlib.util.find_spec("pip") is None:
        pip = f"python3 -m pip --python {python}"
    return f"{pip} install {package}"


def listening_processes(port: int) -> list[psutil.Process]:
    """Return the processes that listen on a port, if they can be seen."""
    return [
        psutil.Process(connection.pid)
        for connection in psutil.net_connections("tcp")
        if connection.status == psutil.CONN_LISTEN
        and connection.laddr
        and connection.laddr.port == port
        and connection.pid
    ]


def cpu_seconds(servers: Sequence[psutil.Process]) -> float:
    """Return the CPU time of these processes.

    Linux has a clock for each process. Its number is that of clock_getcpuclockid(3). Other sources
    count in steps of 10 ms, which may be more than a short run needs.
    """
    clocks = [~server.pid << 3 | 2 for server in servers]
    return sum(time.clock_gettime_ns(clock) for clock in clocks) / 1e9
