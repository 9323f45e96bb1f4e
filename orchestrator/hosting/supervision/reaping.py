"""Keeps supervisord from remaining as a zombie of the script that has started it."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raftcache.common.system.process_state import is_alive

from ...errors import OrchestratorError
from ..folder.paths import Paths
from ..folder.state import load_existing


@contextmanager
def reaping_supervisor(paths: Paths) -> Iterator[None]:
    """Collect the exit status of supervisord after a block that stops it, if it is our child."""
    pid = None
    with suppress(OrchestratorError, OSError):  # A cluster can be stopped without its state.
        if (process := load_existing(paths).supervisor) and is_alive(process):
            pid = process.pid
    yield
    if pid is not None:
        with suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)
