"""Runs a standalone node with its HTTP port, and reports to systemd.

The exit codes are those of :mod:`raftcache.node.main`.
"""

import logging
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from ..errors import RaftCacheError
from ..node.main import EXIT_REFUSED, run_node
from ..node.settings import settings_of
from ..transport.resolver import Resolver
from .journal import JournalFormatter, is_journal
from .liveness import Liveness

_log = logging.getLogger("raftcache.node")


class StandaloneSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a standalone node."""

    node: dict[str, Any]
    http: str = ""
    """Where to serve ``/livez``, ``/readyz`` and ``/metrics``; empty: nowhere."""


def main(arguments: list[str]) -> int:
    """Run a node with the settings in this file; return the exit code."""
    logging.basicConfig(
        level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s", stream=sys.stdout
    )
    if is_journal(sys.stdout):
        logging.getLogger().handlers[0].setFormatter(JournalFormatter())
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
        from ..probes import ProbeServer  # noqa: PLC0415 - it needs aiohttp, and takes time

        probes = ProbeServer(http, endpoint, liveness.is_alive)
        probes.start()
        running.callback(probes.close)
    if address := os.environ.get("NOTIFY_SOCKET"):
        from .service_manager import ServiceManager  # noqa: PLC0415 - likewise

        manager = ServiceManager(address, endpoint, liveness.is_alive)
        manager.start()
        running.callback(manager.stop)
