"""Facts about this host: its boot ID, its namespaces and its processors."""

import os
import sys
from pathlib import Path

HAS_FILE_MODES = sys.platform != "win32"
"""Whether the owner and the mode of a file decide who may read it."""

_UUID_BYTES = 37
"""The size of a UUID as text, with the terminator."""


def boot_clock_id(boot_id: str) -> str:
    """Identify the clock of the time since this boot, which a time namespace can shift."""
    return f"{boot_id or os.urandom(16).hex()} {namespace_of('time')}"


def kernel_boot_id() -> str:
    """Return an ID that changes when the host boots; empty if the kernel does not tell it.

    The boot time is no substitute, because it moves when the clock is set.
    """
    if sys.platform == "darwin":
        return _boot_session_uuid()
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""


def _boot_session_uuid() -> str:
    import ctypes

    try:
        sysctl = ctypes.CDLL(None).sysctlbyname
    except (OSError, AttributeError):
        return ""
    text = ctypes.create_string_buffer(_UUID_BYTES)
    size = ctypes.c_size_t(_UUID_BYTES)
    failed = sysctl(b"kern.bootsessionuuid", text, ctypes.byref(size), None, ctypes.c_size_t(0))
    return "" if failed else text.value.decode("ascii")


def namespace_of(kind: str, pid: int | None = None) -> str:
    """Return a Linux namespace of a process, or of the caller; empty if there is none to see."""
    try:
        return str(Path(f"/proc/{pid or 'self'}/ns/{kind}").readlink())
    except OSError:
        return ""


def usable_processors() -> int:
    """Return on how many processors this process may run."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1
