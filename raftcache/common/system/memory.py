"""The memory that this process may use, and the processes that the kernel kills for lack of it."""

import os
import re
import signal
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from .signal_state import has_pending

PROC_VARIABLE: Final = "RAFTCACHE_TEST_PROC"
"""Tests name a substitute for /proc here, so that they do not depend on the host's memory."""

# The last file of each list is of cgroup v1, and the others are of cgroup v2. Above memory.high,
# the kernel kills no process, but slows all down so much that a node misses its heartbeats.
_LIMIT_FILES: Final = ("memory.max", "memory.high", "memory.limit_in_bytes")
_EVENT_FILES: Final = ("memory.events", "memory.oom_control")
_MOUNT: Final = re.compile(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S* (\S+)$", re.MULTILINE)


class MemoryLimit(NamedTuple):
    """The most memory, without swap space. Other processes may use a part of it."""

    size_bytes: int
    is_of_cgroup: bool


def memory_limit() -> MemoryLimit:
    """Return the lowest limit of the host, the cgroup and its parents."""
    host_kib = _number_in(_proc() / "meminfo", "MemTotal:")
    host = host_kib * 1024 if host_kib else os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limits: list[int | None] = [host]
    for group in _cgroups():
        limits += [_number_in(group / name) for name in _LIMIT_FILES]
        # Only v1 also tells the limit of parents that a container can't see.
        limits.append(_number_in(group / "memory.stat", "hierarchical_memory_limit"))
    lowest = min(filter(None, limits))
    return MemoryLimit(lowest, is_of_cgroup=lowest < host)


class OutOfMemoryKills:
    """Tells a parent process whether the kernel has killed a child for lack of memory.

    Only root may read the names of the victims. But Linux counts each kill in the victim's cgroup
    just before it sends SIGKILL. macOS has no such counter.
    """

    def __init__(self) -> None:
        files = [group / name for group in _cgroups() for name in _EVENT_FILES]
        self._file = next(filter(os.path.exists, files), _proc() / "vmstat")
        self._explained = self._count()

    def explains_sigkill(self) -> bool:
        """Return whether a child has just died of such a kill. Each kill explains one death."""
        if self._count() <= self._explained:
            return False
        self._explained += 1
        return True

    def ignore_other_victims(self, children: Iterable[int]) -> None:
        """Forget the new kills, unless one of these processes is dying. Call this often."""
        count = self._count()
        if count == self._explained:
            return
        if not any(has_pending(pid, signal.SIGKILL) for pid in children):
            self._explained = count

    def _count(self) -> int:
        return _number_in(self._file, "oom_kill") or 0


def _cgroups() -> list[Path]:
    """Return the folder of this process's memory cgroup, and then of its visible parents."""
    memberships = _read(_proc() / "self/cgroup")
    in_v1 = re.search(r"^\d+:[^:]*\bmemory\b[^:]*:(.+)", memberships, re.MULTILINE)
    found = in_v1 or re.search(r"^0::(.+)", memberships, re.MULTILINE)
    if found is None:
        return []
    group = Path(found[1])
    # A later mount may hide an earlier mount.
    for root, folder, kind, options in reversed(_MOUNT.findall(_read(_proc() / "self/mountinfo"))):
        has_memory = "memory" in options.split(",") if in_v1 else kind == "cgroup2"
        if has_memory and group.is_relative_to(_unescaped(root)):
            inner = group.relative_to(_unescaped(root))
            return [_unescaped(folder) / each for each in (inner, *inner.parents)]
    return []


def _unescaped(path: str) -> Path:
    """Decode a path of mountinfo, which has octal codes for spaces and backslashes."""
    return Path(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), path))


def _proc() -> Path:
    return Path(os.environ.get(PROC_VARIABLE) or "/proc")


def _number_in(file: Path, label: str = "") -> int | None:
    found = re.search(rf"^{label} *(\d+)", _read(file), re.MULTILINE)
    return int(found[1]) if found else None


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""
