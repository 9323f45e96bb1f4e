"""Limits, counts and shares the resources of this process."""

import io
import os
import resource
import sys
from contextlib import suppress

_SHARED_MEMORY = "/dev/shm"  # noqa: S108 - the file has no name
"""A folder that is writable even in a container whose root file system is read-only."""


def lower_limit(kind: int, most: int) -> None:
    """Lower a resource limit for good, unless it is that low already."""
    soft, _ = resource.getrlimit(kind)
    if soft == resource.RLIM_INFINITY or soft > most:
        resource.setrlimit(kind, (most, most))


def raise_file_limit(wanted: int) -> None:
    """Raise the limit of open files, at most to the hard limit. macOS begins with only 256."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def hard_file_limit(pid: int = 0) -> int | None:
    """Return how many files a process may open at most; None if there is no limit.

    The default is this process. It also stands in for a process that can't be asked, as on macOS.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if sys.platform == "linux" and pid:
        with suppress(OSError):
            _, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    return None if hard == resource.RLIM_INFINITY else hard


def limit_memory(most_bytes: int) -> None:
    """Limit the memory of this process, on Linux.

    macOS counts all reserved addresses, and so refuses any useful limit.
    """
    if sys.platform == "linux":
        lower_limit(resource.RLIMIT_DATA, most_bytes)


def count_open_files() -> int:
    """Return how many file descriptors this process has open."""
    return len(os.listdir("/dev/fd"))  # noqa: PTH208 - faster, with thousands of connections


def open_shared_file() -> io.FileIO:
    """Return a file without a name, which this process and a child can both map."""
    # Builds for an old glibc lack the call, such as conda-forge's.
    if sys.platform == "linux" and hasattr(os, "memfd_create"):
        return io.FileIO(os.memfd_create("shared"), "r+")
    import tempfile

    folder = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
    return tempfile.TemporaryFile(buffering=0, dir=folder)
