"""Tells systemd whether the node is ready, over the socket in ``NOTIFY_SOCKET`` (``sd_notify``)."""

import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftcache.client import Client, RequestError
from raftcache.status import Status

from .probe_routes import reason_not_ready

START_SECONDS: Final = 0.2
"""How often the node is asked until it is ready."""
STATUS_SECONDS: Final = 5.0
"""How often the node is asked afterwards."""
EXTENSION_SECONDS: Final = 30
"""How much time systemd is asked to wait for a node that is still starting."""


class ServiceManager:
    """Reports the state of the node from a thread of its own.

    Args:
        address: the path of the socket, or an abstract one that begins with ``@``.
        admin_endpoint: the admin socket of the node.
        is_alive: tells whether the loop of the node makes progress.
    """

    def __init__(self, address: str, admin_endpoint: str, is_alive: Callable[[], bool]) -> None:
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._admin_endpoint = admin_endpoint
        self._is_alive = is_alive
        self._is_ready = False
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="sd_notify", daemon=True)

    def start(self) -> None:
        """Begin to report."""
        self._thread.start()

    def stop(self) -> None:
        """Report that the node stops."""
        self._stopping.set()
        self._thread.join()
        self._send("STOPPING=1")

    def _run(self) -> None:
        interval = _watchdog_seconds()
        with Client(self._admin_endpoint, exactly_once=False, key="") as client:
            while not self._stopping.wait(interval if self._is_ready else START_SECONDS):
                status = Status(role="joining")
                with suppress(RequestError):
                    status = Status.of(client.status(self._admin_endpoint, timeout=1))
                self._report(status)

    def _report(self, status: Status) -> None:
        obstacle = (status.joining and status.joining.message) or reason_not_ready(status)
        lines = [f"STATUS={obstacle or status.role}"]
        if not obstacle and not self._is_ready:
            self._is_ready = True
            lines.append("READY=1")
        if self._is_alive():
            lines.append("WATCHDOG=1")
            if not self._is_ready:  # Until then, systemd ignores the watchdog.
                lines.append(f"EXTEND_TIMEOUT_USEC={EXTENSION_SECONDS * 1_000_000}")
        self._send("\n".join(lines))

    def _send(self, message: str) -> None:
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.sendto(message.encode(), self._address)


def _watchdog_seconds() -> float:
    """Return how often to report: at least twice per interval of the watchdog, if there is one."""
    limit = os.environ.get("WATCHDOG_USEC", "")
    if not limit.isdecimal() or int(limit) == 0:
        return STATUS_SECONDS
    return min(STATUS_SECONDS, int(limit) / 2_000_000)
