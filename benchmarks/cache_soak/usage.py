"""Measures the memory and the disk space of the nodes, and compares them with the formulas."""

import itertools
import re
import threading
import time
from contextlib import suppress
from pathlib import Path

import msgspec
import psutil

from orchestrator.errors import OrchestratorError
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.supervision.supervisor import Supervisor
from raftcache.settings import KIB, MIB

from .findings import Findings
from .volumes import used_bytes

SAMPLE_SECONDS = 0.02
SAMPLES_PER_SEARCH = 25
"""After this many samples, the processes of the nodes are looked up again."""
POINTS = 240
"""How many intervals a run of the planned length has."""


class Usage(msgspec.Struct):
    """The use of one resource, in MiB."""

    formula_mib: float
    peaks_mib: dict[str, list[int]]
    """For each node, the highest use in each interval."""

    @property
    def peak_mib(self) -> int:
        """The highest use by any node."""
        return max(max(peaks, default=0) for peaks in self.peaks_mib.values())


def memory_of(pid: int) -> tuple[int, int]:
    """Return the resident bytes of a process: now, and their peak if the system records it."""
    with suppress(OSError, ValueError):
        status = Path(f"/proc/{pid}/status").read_text()
        peak, now = re.findall(r"^Vm(?:HWM|RSS):\s*(\d+) kB", status, re.MULTILINE)
        return int(now) * KIB, int(peak) * KIB
    with suppress(psutil.Error):
        return (resident := psutil.Process(pid).memory_info().rss), resident
    return 0, 0


class Meter(threading.Thread):
    """Samples all nodes until it is stopped. Use beyond a formula is a violation."""

    def __init__(
        self, cluster: Cluster, findings: Findings, seconds: float, *, memory: int, disk: int
    ) -> None:
        super().__init__(daemon=True)
        self.stopping = threading.Event()
        self.interval_seconds = seconds / POINTS
        self._data = {node.name: cluster.paths.data(node.name) for node in cluster.state.nodes}
        self.memory = Usage(memory / MIB, {name: [] for name in self._data})
        self.disk = Usage(disk / MIB, {name: [] for name in self._data})
        self._supervisor = Supervisor(cluster.paths)
        self._findings = findings
        self._began = time.monotonic()
        self._pids: dict[str, int] = {}
        self._peaks: dict[int, int] = {}
        self._exceeded: set[tuple[str, str]] = set()
        self._lock = threading.Lock()

    @property
    def seconds(self) -> float:
        """The time since the measurement began."""
        return round(time.monotonic() - self._began, 2)

    def run(self) -> None:
        """Take samples."""
        try:
            for number in itertools.count():
                self.sample(find_processes=number % SAMPLES_PER_SEARCH == 0)
                if self.stopping.wait(SAMPLE_SECONDS):
                    return
        except (OrchestratorError, OSError) as error:
            self._findings.violation(f"the nodes can't be measured: {error}")

    def sample(self, *, find_processes: bool = True) -> None:
        """Measure each node once. The peak of a new process includes the time since its start."""
        with self._lock:
            if find_processes:
                children = self._supervisor.children().items()
                self._pids = {name: child.pid for name, child in children if child.has_process}
            for name, data in self._data.items():
                self._record("memory", self.memory, name, self._memory_since_last_sample(name))
                self._record("disk space", self.disk, name, used_bytes(data))

    def _memory_since_last_sample(self, name: str) -> int:
        if (pid := self._pids.get(name)) is None:
            return 0
        now, peak = memory_of(pid)
        before, self._peaks[pid] = self._peaks.get(pid, 0), peak
        return peak if peak > before else now

    def _record(self, what: str, usage: Usage, name: str, size_bytes: int) -> None:
        peaks = usage.peaks_mib[name]
        while len(peaks) <= self.seconds / self.interval_seconds:
            peaks.append(round(size_bytes / MIB))
        peaks[-1] = max(peaks[-1], round(size_bytes / MIB))
        if size_bytes > usage.formula_mib * MIB and (what, name) not in self._exceeded:
            self._exceeded.add((what, name))
            self._findings.violation(
                f"{name} uses {size_bytes / MIB:,.1f} MiB of {what} after {self.seconds:.0f} s; "
                f"the formula allows {usage.formula_mib:,.1f} MiB"
            )
