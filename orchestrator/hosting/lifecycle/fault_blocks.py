"""Lets the faults of ``Cluster`` work both as plain calls and in ``with`` statements.

Suppose that a link has a delay of 10 ms, and ``cluster.link(...)`` sets 50 ms. A plain call
replaces the old fault for good, but after a ``with`` block, the 10 ms must apply again. The call
can't know how it is used. So it always removes the old fault from the fault list, and entering a
block puts that fault back.
"""

from contextlib import suppress

from msgspec.structs import replace

from ...admin.cluster import UP
from ...admin.faults import SCRIPT_OWNER, STATE_AFTER, FaultList, new_fault_id
from ...errors import NoCluster
from ...files import DiskFull
from ..folder.fault_file import has_fault_file, update_faults
from ..folder.paths import Paths
from . import link_control, process_control
from .process_faults import restore_processes


class ScriptFault:
    """The fault of one call, such as ``kill``. The caller injects it with :attr:`id`."""

    def __init__(self, paths: Paths, verb: str) -> None:
        self.id = SCRIPT_OWNER + new_fault_id()
        self._paths = paths
        self._verb = verb
        self._before = self._after = FaultList()

    def remove_replaced(self) -> None:
        """Remove the earlier faults that this fault overrides from the fault list.

        The nodes are not affected, because they already apply this fault instead.
        """
        if self._verb in STATE_AFTER or not has_fault_file(self._paths):
            return
        with suppress(NoCluster, DiskFull), update_faults(self._paths) as file:
            self._before, self._after = file.faults, _without_replaced(file.faults, self.id)
            file.save(self._after)

    def restore_replaced(self) -> None:
        """Put the faults that :meth:`remove_replaced` has removed back into the fault list.

        If the list has changed meanwhile, for example through `heal`, they stay removed.
        """
        if self._before == self._after:
            return
        with update_faults(self._paths) as file:
            if file.faults.links == self._after.links:
                file.save(replace(file.faults, links=self._before.links))
            if file.faults.disks == self._after.disks:
                file.save(replace(file.faults, disks=self._before.disks))

    def undo(self, names: list[str]) -> None:
        """End the fault, and wait as ``--for`` does. ``names`` are the processes that it hit."""
        if self._verb not in STATE_AFTER:
            link_control.undo(self._paths, self.id)
            return
        may_start = self._verb != "pause"
        restored = restore_processes(
            self._paths, names, lambda faults: faults.without(self.id), may_start=may_start
        )
        if started := [name for name in restored.started if restored.states[name] == UP]:
            process_control.await_started(self._paths, started)


def _without_replaced(faults: FaultList, fault_id: str) -> FaultList:
    """Return the list without the earlier faults that the fault ``fault_id`` overrides."""
    for index, link in enumerate(faults.links):
        if link.id == fault_id:
            lasting = FaultList(links=faults.links[:index]).with_link_fault(replace(link, id=""))
            return replace(faults, links=lasting.links[:-1] + faults.links[index:])
    for index, disk in enumerate(faults.disks):
        if disk.id == fault_id:
            lasting = FaultList(disks=faults.disks[:index]).with_disk_fault(replace(disk, id=""))
            return replace(faults, disks=lasting.disks[:-1] + faults.disks[index:])
    return faults
