"""Reaches Unix sockets with long paths, and identifies the process at the other end."""

import os
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

HAS_UNIX_SOCKETS = sys.platform != "win32"

_CREDENTIALS = struct.Struct("iII")
"""Linux's ``struct ucred``: pid, uid and gid."""
_SOL_LOCAL = 0
_LOCAL_PEERPID = 2
"""A socket option of macOS (sys/un.h)."""


@contextmanager
def short_path_to(folder: Path) -> Iterator[str]:
    """Yield another path of a folder, which leaves room for a name in the address of a socket.

    An address has at most 107 bytes on Linux, and 103 on macOS. Linux needs no disk space for this.

    Raises:
        OSError: there is no such path.
    """
    if sys.platform == "linux":
        handle = os.open(folder, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{handle}"
        finally:
            os.close(handle)
    else:
        with _temporary_link(folder) as link:
            yield str(link)


@contextmanager
def _temporary_link(folder: Path) -> Iterator[Path]:
    """Yield a new symbolic link in /tmp, where other users can't replace it."""
    link = Path("/tmp", f"raftcache-{os.urandom(8).hex()}")  # noqa: S108 - TMPDIR may be long
    creator = os.getpid()
    link.symlink_to(folder.absolute())
    try:
        yield link
    finally:
        if os.getpid() == creator:  # not in a fork
            link.unlink(missing_ok=True)


def accepts_connections(path: Path) -> bool:
    """Return whether a process listens on a socket, however long its path is."""
    if sys.platform != "win32":
        with (
            suppress(OSError),
            short_path_to(path.parent) as folder,
            socket.socket(socket.AF_UNIX) as connection,
        ):
            connection.connect(f"{folder}/{path.name}")
            return True
    return False


def peer_pid(connection: socket.socket) -> int | None:
    """Return the pid at the other end: 0 if it is outside our pid namespace, None if unknown."""
    with suppress(OSError, struct.error):
        if sys.platform == "linux":
            raw = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            return int(_CREDENTIALS.unpack(raw)[0])
        return connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERPID) or None
    return None
