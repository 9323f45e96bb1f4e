"""Decides when the log and the data have changed enough for the timers that look after them.

These timers trim the log, measure its room, start snapshots and rank keys for eviction. Under a
heavy load they run at every tick. A few small writes change none of their decisions, and are left
to the periodic check (``scheduler.CHECK_MS``).
"""

from typing import Final

from .context import NodeContext
from .raft_driver import RaftDriver
from .snapshots.setup import SnapshotSetup

LIMIT_SHARE: Final = 64
"""The timers are due when the applied entries and the change of the data add up to the lowest limit
that concerns them, divided by this. That is 128 KiB with the default settings."""


class LogThresholds:
    """Measures the changes since the timers were last due."""

    def __init__(self, node: NodeContext, driver: RaftDriver, setup: SnapshotSetup) -> None:
        self._node = node
        self._driver = driver
        self._log_bytes = min(setup.log_bytes, setup.sizes.applied_bytes)
        self._applied_bytes = 0
        self._data_bytes = node.store.data_bytes

    def take_due(self) -> bool:
        """Return whether the timers are due. If they are, start to measure again."""
        node = self._node
        applied_bytes = self._driver.applied_bytes
        if applied_bytes == self._applied_bytes:
            return False
        data_bytes = node.store.data_bytes  # A short command can copy or remove much data.
        change = applied_bytes - self._applied_bytes + abs(data_bytes - self._data_bytes)
        limit = min(node.raft.state.room_bytes, node.limits.cache_bytes, self._log_bytes)
        if change < limit // LIMIT_SHARE:
            return False
        self._applied_bytes = applied_bytes
        self._data_bytes = data_bytes
        return True
