"""Tells to which jobs a process belongs.

The ids of its jobs are in its environment. Where that may be hidden, the command of a job also
inherits an open file with the ids, and passes it on to its own children.
"""

import fcntl
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from raftcache.common.system.process_details import hides_environments, open_files_of, variable_of

from .process import JOB_VARIABLE

_FILE_PREFIX = "raftcache-job-"
_DESCRIPTOR = 177
"""An unusual number, so that a program that merely reads the file is not taken for the job."""


@contextmanager
def open_mark(job: str, ids: str) -> Iterator[list[int]]:
    """Yield the file descriptors that the command of a job must inherit."""
    with ExitStack() as stack:
        descriptors = []
        if hides_environments():
            # Without the file, the processes are still found by their parents.
            with suppress(OSError), _file_of(job).open("xb") as file:
                file.write(os.fsencode(ids))
                descriptor = fcntl.fcntl(file, fcntl.F_DUPFD, _DESCRIPTOR)
                stack.callback(os.close, descriptor)
                descriptors.append(descriptor)
        yield descriptors


def delete_mark(job: str) -> None:
    """Delete the file of a job that has ended."""
    if hides_environments():
        with suppress(OSError):
            _file_of(job).unlink()


def marked_ids(pid: int) -> list[str] | None:
    """Return the ids of the jobs of a process, the innermost last; None if it shows no mark."""
    ids = variable_of(pid, JOB_VARIABLE)
    if ids is None and hides_environments():
        ids = _ids_in_open_file(pid)
    return None if ids is None else ids.split()


def _ids_in_open_file(pid: int) -> str | None:
    path = Path(open_files_of(pid).get(_DESCRIPTOR, ""))
    if path.name.startswith(_FILE_PREFIX):
        with suppress(OSError):
            return os.fsdecode(path.read_bytes())
    return None


def _file_of(job: str) -> Path:
    return Path(tempfile.gettempdir(), _FILE_PREFIX + job)
