"""What processes write, and their peak memory, according to Linux."""

import re
from collections.abc import Iterable
from pathlib import Path


def written_bytes(pids: Iterable[int]) -> int:
    """Return how many bytes the processes have passed to write(2) and its variants.

    Unlike the count of blocks, this does not depend on the file system. It leaves out the messages
    of ZeroMQ, which uses send(2), but includes eight bytes for each wake-up of a thread.
    """
    return sum(_read_field(pid, "io", "wchar") for pid in pids)


def peak_bytes(pid: int) -> int:
    """Return the most resident memory that a process has had, or 0 if it is a zombie."""
    return _read_field(pid, "status", "VmHWM") * 1_024


def reset_peak(pid: int) -> None:
    """Set the peak of a process to its present memory; see proc_pid_clear_refs(5)."""
    Path(f"/proc/{pid}/clear_refs").write_text("5", encoding="utf-8")


def _read_field(pid: int, file: str, name: str) -> int:
    text = Path(f"/proc/{pid}/{file}").read_text(encoding="utf-8")
    found = re.search(rf"^{name}:\s+(\d+)", text, re.MULTILINE)
    return int(found[1]) if found else 0
