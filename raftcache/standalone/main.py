"""Runs a standalone node with its HTTP port, and reports to systemd.

The exit codes are those of :mod:`raftcache.node.main`.
"""

import logging
import os
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, TextIO

import msgspec

from raftcache.common.process.logs import set_up_logging
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.errors import RaftCacheError
from raftcache.node.main import EXIT_REFUSED, run_node
from raftcache.node.settings_file import settings_of
from raftcache.transport.peer_connection import Resolver

HUNG_SECONDS: Final = 30.0
"""Longer than the longest step without a check: reading the log at the start."""
_PRIORITIES: Final = ((logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
"""The priority of syslog for each level and the levels above it."""

_log = logging.getLogger("raftcache.node")


class StandaloneSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a standalone node."""

    node: dict[str, Any]
    http: str = ""
    """Where to serve ``/livez``, ``/readyz`` and ``/metrics``; empty: nowhere."""


class Liveness(ParentWatch):
    """Tells whether the event loop makes progress.

    It takes the place of the watch on the parent process, which this node may outlive.
    """

    def __init__(self) -> None:
        self._checked = time.monotonic()

    def check(self) -> None:
        """Record that the loop works. It calls this at each tick."""
        self._checked = time.monotonic()

    def is_alive(self) -> bool:
        """Return whether the loop has worked recently."""
        return time.monotonic() < self._checked + HUNG_SECONDS


class JournalFormatter(logging.Formatter):
    """Begins each line with its priority for systemd, as in ``<4>the disk is full``."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the lines of a record."""
        priority = next((code for level, code in _PRIORITIES if record.levelno >= level), 7)
        lines = super().format(record).splitlines()
        return "\n".join(f"<{priority}>{line}" for line in lines)


def is_journal(stream: TextIO) -> bool:
    """Return whether systemd takes what is written to a stream."""
    status = os.fstat(stream.fileno())
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def main(arguments: list[str]) -> int:
    """Run a node with the settings in this file; return the exit code."""
    set_up_logging(sys.stdout, JournalFormatter() if is_journal(sys.stdout) else None)
    if len(arguments) != 1:
        _log.error("usage: python -m raftcache.standalone SETTINGS.json")
        return EXIT_REFUSED
    settings = msgspec.json.decode(Path(arguments[0]).read_bytes(), type=StandaloneSettings)
    node = settings_of(settings.node)
    liveness = Liveness()
    with ExitStack() as running:
        try:
            _start_reporting(settings.http, node.admin_endpoint, liveness, running)
        except RaftCacheError as error:
            _log.error("%s", error)
            return EXIT_REFUSED
        Resolver().resolve(node.client_endpoint)  # The log says if the name is unknown.
        return run_node(node, liveness)


def _start_reporting(http: str, endpoint: str, liveness: Liveness, running: ExitStack) -> None:
    if http:
        from .probe_server import ProbeServer  # noqa: PLC0415 - it needs aiohttp, and takes time

        probes = ProbeServer(http, endpoint, liveness.is_alive)
        probes.start()
        running.callback(probes.close)
    if address := os.environ.get("NOTIFY_SOCKET"):
        from .service_manager import ServiceManager  # noqa: PLC0415 - likewise

        manager = ServiceManager(address, endpoint, liveness.is_alive)
        manager.start()
        running.callback(manager.stop)
