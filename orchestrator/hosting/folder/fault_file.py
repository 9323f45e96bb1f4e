"""Stores the list of faults in ``.cluster/run/faults.json``, with the rules that follow from it.

The nodes read their rules from this file (``raftcache.node.fault_file``). It has a lock of its own,
so that a fault can end while a long command, such as `add`, holds the lock of the cluster. Whoever
needs both locks takes that of the cluster first.
"""

import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager

import msgspec

from raftcache.common.formats.fault_file import FAULT_FILE
from raftcache.protocol.fault_rules import StoredRules

from ...admin.faults import FaultList
from ...admin.links import rules_for
from ...files import format_json, replace_file
from .fault_log import log_changes
from .paths import Paths
from .state import load_existing, locked


class _Contents(StoredRules, frozen=True, kw_only=True):
    faults: FaultList
    changed_ms: int


class FaultFile:
    """The stored list of faults. Only :func:`update_faults` allows changing it."""

    def __init__(self, paths: Paths) -> None:
        """Read the file. If it is missing, damaged or of an earlier run, there are no faults."""
        self._paths = paths
        self._path = paths.run / FAULT_FILE
        state = load_existing(paths)
        self._run_id = state.run_id
        self._stored = FaultList()
        self.changed_ms = 0
        """When the list was last changed, on CLOCK_MONOTONIC."""
        try:
            contents = msgspec.json.decode(self._path.read_bytes(), type=_Contents)
        except (OSError, msgspec.DecodeError):
            contents = None
        if contents is not None and contents.run_id == state.run_id:
            self._stored, self.changed_ms = contents.faults, contents.changed_ms
        self.faults = self._stored.with_nodes([node.name for node in state.nodes])

    def save(self, faults: FaultList) -> None:
        """Replace the list, and with it the rules of all nodes. Log what that changes.

        Raises:
            DiskFull: the file is unchanged.
        """
        before, self.faults = self.faults, faults
        if faults == self._stored or not (faults or self._stored):
            return
        links = faults.link_state()
        self.changed_ms = time.monotonic_ns() // 1_000_000
        contents = _Contents(
            run_id=self._run_id,
            rules={name: rules_for(links, name) for name in faults.nodes},
            disks=faults.disk_rules(),
            faults=faults,
            changed_ms=self.changed_ms,
        )
        replace_file(self._path, format_json(contents))
        self._stored = faults
        log_changes(self._paths, before, faults)


@contextmanager
def update_faults(paths: Paths) -> Iterator[FaultFile]:
    """Hold the lock of the file, and read it."""
    load_existing(paths)  # the lock file needs the folder
    with locked(paths, "faults", lock=paths.fault_lock):
        yield FaultFile(paths)


def has_fault_file(paths: Paths) -> bool:
    """Return whether a fault was ever injected into the cluster."""
    return (paths.run / FAULT_FILE).exists()


def follow_members(paths: Paths) -> None:
    """Compute the rules again for the stored nodes, of which some may be new."""
    if has_fault_file(paths):
        with update_faults(paths) as file:
            file.save(file.faults)


def end_process_faults(
    paths: Paths, names: Collection[str], states: Collection[str] | None = None
) -> None:
    """Remove processes from the list, before a command starts, resumes or removes them.

    With ``states``, they are removed only from the faults with one of these states.
    """
    if has_fault_file(paths):
        with update_faults(paths) as file:
            file.save(file.faults.repaired(names, states))
