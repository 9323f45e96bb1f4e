"""Finds the processes and the users of TCP ports."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .process_details import all_pids, ask_psutil

if TYPE_CHECKING:
    import psutil

_LISTEN = "LISTEN"
_LISTEN_IN_PROC = "0A"
_ALL_ADDRESSES = ""


def conflicting_hosts(host: str) -> list[str]:
    """Return the addresses to bind in order to find out whether a port of ``host`` is in use.

    macOS lets a socket bind one address although another program listens on all addresses. That
    program would lose its clients.
    """
    return [host] if sys.platform == "linux" else [host, _ALL_ADDRESSES]


def listening_ports(pid: int) -> list[int]:
    """Return the TCP ports on which a process listens, in ascending order."""
    sockets = ask_psutil(pid, _sockets_of) or []
    return sorted({found.laddr.port for found in sockets if found.status == _LISTEN})


def pid_at_port(port: int, *, listens: bool = True) -> int | None:
    """Return the pid of the process that listens on a port, or has a connection from it.

    0 stands for a process of another user, None for a process that can't be found.
    """
    for pid, found in _visible_sockets():
        if (found.status == _LISTEN) == listens and found.laddr and found.laddr.port == port:
            return pid
    return None


def this_user_listens_at(port: int) -> bool:
    """Return whether a socket of this user listens on a port with IPv4, as nodes do.

    Linux tells that even while the process exits, when psutil no longer finds it (proc_net(5)).
    """
    try:
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    except OSError:  # This is not Linux, or a sandbox hides the table.
        return bool(pid_at_port(port))
    return any(
        row[1].endswith(f":{port:04X}") and row[3] == _LISTEN_IN_PROC and int(row[7]) == os.getuid()
        for row in rows
    )


def _visible_sockets() -> Iterator[tuple[int, Any]]:
    """Yield each TCP socket with its pid. On macOS, only root sees the sockets of other users."""
    import psutil

    try:
        for found in psutil.net_connections(kind="tcp"):
            yield found.pid or 0, found
    except (psutil.Error, OSError):
        for pid in all_pids():
            for own in ask_psutil(pid, _sockets_of) or []:
                yield pid, own


def _sockets_of(process: "psutil.Process") -> list[Any]:
    connections = getattr(process, "net_connections", None) or process.connections  # before 6.0
    return list(connections("tcp"))
