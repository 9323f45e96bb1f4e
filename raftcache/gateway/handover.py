"""Passes the listening sockets of a gateway to its next process, in a planned restart.

The restarting command listens on a Unix socket beside the settings file. A gateway swaps listeners
with that command: the old process gives them when it stops, and the new process gets them when it
starts. The ports stay open meanwhile, so the kernel queues new connections.
"""

import logging
import os
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

SWAP_SECONDS = 10.0
"""How long each side waits for a message of the other side."""
_LISTENERS_MAX = 2

_log = logging.getLogger("raftcache.gateway")


def handover_path(settings_file: Path) -> Path:
    """Return the Unix socket of a command that restarts the gateway with these settings."""
    return settings_file.with_suffix(".handover")


def swap_with_command(path: Path, own: Sequence[socket.socket]) -> list[socket.socket] | None:
    """Give listeners to the restarting command, and return its listeners; None without a restart.

    The command has closed its copies of the returned listeners, so closing one frees its port.
    """
    received: list[socket.socket] = []
    try:
        if not path.exists():
            return None
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(SWAP_SECONDS)
            connection.connect(str(path))
            _send(connection, own)
            received = _receive(connection)
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
    except OSError as error:
        if not isinstance(error, ConnectionRefusedError):  # A killed command leaves its socket.
            _log.warning("no ports were handed over: %s", error)
        close_all(received)
        return None
    return received


def swap_with_gateway(
    connection: socket.socket, own: Sequence[socket.socket]
) -> list[socket.socket]:
    """Give listeners to a gateway and close them; return the listeners that the gateway gives."""
    received: list[socket.socket] = []
    with connection, suppress(OSError):  # The gateway has ended.
        connection.settimeout(SWAP_SECONDS)
        try:
            received = _receive(connection)
            _send(connection, own)
            connection.recv(1)  # macOS may discard a socket that is closed before it has arrived.
        finally:
            close_all(own)
    return received


def close_all(listeners: Iterable[socket.socket]) -> None:
    """Close listeners. A port stays open while another process has a copy of its listener."""
    for listener in listeners:
        listener.close()


def _send(connection: socket.socket, listeners: Sequence[socket.socket]) -> None:
    if listeners:
        socket.send_fds(connection, [b"\0"], [listener.fileno() for listener in listeners])
    else:
        connection.sendall(b"\0")


def _receive(connection: socket.socket) -> list[socket.socket]:
    _, descriptors, _, _ = socket.recv_fds(connection, 1, _LISTENERS_MAX)
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return [socket.socket(fileno=descriptor) for descriptor in descriptors]
