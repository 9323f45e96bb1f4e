"""Finds and reserves free TCP ports, and finds the processes that use others."""

import errno
import socket
from collections.abc import Iterable
from pathlib import Path

from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.port_users import conflicting_hosts, pid_at_port, this_user_listens_at
from raftcache.common.system.process_details import variable_of
from raftcache.common.system.working_folders import folder_of

from ..config.spec import PORT_BAND, PORTS_REFUSED_BY_BROWSERS
from .process import command_line
from .runs import belongs_to, cluster_folder_of, find_runs

AUTO_FIRST = 10_000
AUTO_LAST = 32_000
AUTO_STEP = 400


def is_free(host: str, port: int) -> bool:
    """Return whether a node could listen on this port now."""
    return all(_can_bind(address, port) for address in conflicting_hosts(host))


def _can_bind(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # As in libzmq: a port with connections in TIME_WAIT is free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            if error.errno in {errno.EADDRINUSE, errno.EACCES, errno.EADDRNOTAVAIL}:
                return False
            raise
    return True


def other_cluster_at(port: int, run_folder: Path) -> str:
    """Return the folder of another cluster that listens on a port; empty if there is none."""
    pid = pid_at_port(port)
    return cluster_folder_of(pid) if pid and not belongs_to(pid, run_folder) else ""


def other_runs_at(ports: Iterable[int], run_folder: Path) -> list[str]:
    """Return the ids of the other clusters that listen on these ports, and have their folders."""
    pids = [pid_at_port(port) for port in ports if other_cluster_at(port, run_folder)]
    ids = {variable_of(pid, RUN_ID_VARIABLE) for pid in pids if pid}
    runs = [run for run in find_runs() if not (run.deleted or run.foreign)]
    return [run.run_id for run in runs if run.run_id in ids]


def is_used_by_others(port: int, run_folder: Path) -> bool:
    """Return whether a port that is not free belongs to another program than this cluster."""
    pid = pid_at_port(port)
    if pid is None:
        return True  # Nothing listens, as the processes of a cluster would.
    if pid == 0 or folder_of(pid) is None:  # A process that is ending can't be identified either.
        return not this_user_listens_at(port)
    return not (cluster_folder_of(pid) and belongs_to(pid, run_folder))


def owner_of(port: int) -> str:
    """Describe what uses a port, as far as this user can see it."""
    pid = pid_at_port(port)
    if pid is None and pid_at_port(port, listens=False) is not None:
        return "a connection, and may be for a minute after it ends"
    if pid is None:
        return "a process that can't be identified"
    if pid == 0:
        return "a process of another user"
    project = cluster_folder_of(pid)
    return f"the cluster in {project}" if project else f"pid {pid}: {command_line(pid)[:200]}"


class PortReservation:
    """Reserves a range of ports against other commands, until :meth:`close` or the process's end.

    It binds the first port of the range, which no node uses.

    Raises:
        OSError: the range is reserved already.
    """

    def __init__(self, host: str, base: int) -> None:
        self.host, self.base = host, base
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        try:
            self._socket.bind((host, base))
        except OSError:
            self._socket.close()
            raise

    def close(self) -> None:
        """Release the range, once the nodes listen or if it is not needed."""
        self._socket.close()


def reserve_ports(host: str, offsets: Iterable[int], *, start: int) -> PortReservation | None:
    """Reserve a range in which the ports at all ``offsets`` are free; None if there is none.

    ``start`` (any number) determines where the search begins.

    Ranges in which nodes with other numbers or a gateway listen come last, because the free ports
    there may belong to a node that is down.
    """
    wanted = set(offsets)
    unused = _reserve_first(host, {*wanted, *range(1, PORT_BAND)}, start)
    return unused or _reserve_first(host, wanted, start)


def _reserve_first(host: str, offsets: set[int], start: int) -> PortReservation | None:
    count = (AUTO_LAST - AUTO_FIRST) // AUTO_STEP
    for step in range(count):
        base = AUTO_FIRST + (start + step) % count * AUTO_STEP
        if not PORTS_REFUSED_BY_BROWSERS.isdisjoint(range(base, base + AUTO_STEP)):
            continue  # the gateway may get one of them
        try:
            claim = PortReservation(host, base)
        except OSError:
            continue
        if all(is_free(host, claim.base + offset) for offset in offsets):
            return claim
        claim.close()
    return None
