"""Compares the disk space and the memory of nodes with the formulas of ``raftcache.sizing``.

The files and the log are measured here, not taken from the counters by which a node limits them.
"""

from raftcache.raft.types import Index
from raftcache.sizing import Sizing

from ..world.disk import SimulatedDisk
from ..world.process import Process

REQUESTS_IN_LOG = 5
"""The share of the term for queues that is for entries which are not applied yet."""


class Bounds:
    """Checks each node after its turn."""

    def __init__(self, sizing: Sizing) -> None:
        self._disk_bytes = sizing.disk_bytes
        self._memory_bytes = sizing.log_bytes + REQUESTS_IN_LOG * sizing.request_bytes
        self._last_turns: dict[Process, tuple[int, Index, Index]] = {}
        """The ticks and the applied index after the last turn, and that index before the tick."""

    def on_turn(self, process: Process, disk: SimulatedDisk) -> None:
        """Check both bounds."""
        needed, allowed = disk.needed_bytes_max, self._disk_bytes
        assert needed <= allowed, f"needs {needed} bytes of disk; the formula allows {allowed}"
        held, allowed = self._held_bytes(process), self._memory_bytes
        assert held <= allowed, f"holds {held} bytes for its log; the formula allows {allowed}"

    def _held_bytes(self, process: Process) -> int:
        """Return the size of the log in memory, and of the former values that a snapshot keeps.

        Entries that were applied since the last tick are left out: the next one frees them. A real
        node applies little in that time, a simulated one its whole log.
        """
        server = process.server
        ticks, applied, at_tick = self._last_turns.get(process, (0, 0, 0))
        if ticks != process.ticks:
            at_tick = applied
        applied = server.store.last_applied
        self._last_turns[process] = (process.ticks, applied, at_tick)
        entries = server.raft.state.log.entries
        taking = server.snapshots.snapshots.taking
        held = sum(len(entry.data) for entry in entries if not at_tick < entry.index <= applied)
        return held + (0 if taking is None else taking.run.records.pre_image_bytes)
