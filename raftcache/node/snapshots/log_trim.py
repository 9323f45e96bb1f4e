"""Frees applied log entries in memory between two snapshots (§7).

This node does not read applied entries again, but a follower may need them. A leader keeps the
entries that a follower may lack, up to a limit. Every node keeps a small tail, because it may lead
next. The rest is freed, whatever the newest snapshot contains. A follower that lacks more receives
a snapshot, which is taken if necessary (``send``). The log on disk stays until snapshots replace
it.

A turn frees little more than was added since the previous turn, because freeing many entries at
once takes long. Memory is returned to the system only if it was needed for a while and is not
needed now, because allocating it again takes time, too.
"""

from collections.abc import Callable
from itertools import islice

from raftcache.raft.core import Raft
from raftcache.raft.state import ProgressState
from raftcache.raft.types import Index

ENTRY_OVERHEAD_BYTES = 64
CUT_BYTES = 2 * 1024 * 1024
"""How much a tick frees, in addition to what was applied since the previous tick."""
GIVE_BACK_BYTES = 8 * 1024 * 1024
"""How much memory must be free and unused before it is returned to the system."""


class LogTrimmer:
    """The applied entries in memory.

    Args:
        raft: the owner of the log.
        applied_bytes: how much stays in any case.
        held_bytes_max: how much stays at most, whatever followers lack.
        release_memory: returns freed memory to the system.
    """

    def __init__(
        self,
        raft: Raft,
        *,
        applied_bytes: int,
        held_bytes_max: int,
        release_memory: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._applied_bytes = min(applied_bytes, held_bytes_max)
        self.held_bytes_max = held_bytes_max
        self._return_memory = release_memory
        self._size_bytes = self._most_bytes = self._fresh_bytes = 0
        self._free_all_to: Index = 0
        self._needed_after: Index | None = None
        self._total_applied_bytes = 0

    @property
    def unapplied_bytes(self) -> int:
        """The size of the entries that are not applied yet."""
        log = self._raft.state.log
        return log.data_bytes + ENTRY_OVERHEAD_BYTES * len(log.entries) - self._size_bytes

    @property
    def total_bytes(self) -> int:
        """The size of all entries that this process has had in its log."""
        return self._total_applied_bytes + self.unapplied_bytes

    @property
    def holds_much(self) -> bool:
        """Whether followers lack much more than the entries that stay in any case."""
        return self._size_bytes > min(2 * self._applied_bytes, self.held_bytes_max // 5)

    def on_applied(self, size_bytes: int) -> None:
        """Count an entry of this size that was just applied."""
        size_bytes += ENTRY_OVERHEAD_BYTES
        self._size_bytes += size_bytes
        self._fresh_bytes += size_bytes
        self._total_applied_bytes += size_bytes
        self._most_bytes = max(self._most_bytes, self._size_bytes)

    def on_tick(self, needed_after: Index | None = None) -> None:
        """Free entries that no follower needs, up to the limit of a tick.

        ``needed_after``: where followers continue after a snapshot.
        """
        self._needed_after = needed_after
        fresh_bytes, self._fresh_bytes = self._fresh_bytes, 0
        state = self._raft.state
        if self._size_bytes > self._applied_bytes or self._free_all_to > state.log.base_index:
            self._cut(fresh_bytes + CUT_BYTES)

    def free_to(self, index: Index) -> None:
        """Free all entries up to ``index``, even if a follower lacks them.

        This may take some ticks.
        """
        self._free_all_to = max(self._free_all_to, index)
        self._cut(CUT_BYTES)

    def reset(self) -> None:
        """Start to count again: a leader's snapshot has replaced everything that was applied."""
        self._size_bytes = self._fresh_bytes = 0

    def release_memory(self) -> None:
        """Return memory to the system: something large has ended."""
        self._most_bytes = self._size_bytes
        self._return_memory()

    def _cut(self, bytes_max: int) -> None:
        """Free entries at the beginning of the log, ``bytes_max`` or a little more."""
        log = self._raft.state.log
        size_bytes = self._size_bytes
        cut_bytes = 0
        free_all_to = self._free_all_to
        index = log.base_index
        unneeded = self._stored_everywhere()
        last = min(self._raft.state.last_applied, self._raft.state.persisted_index)
        for entry in islice(log.entries, max(0, last - log.base_index)):
            if cut_bytes >= bytes_max:
                break
            stays = self._applied_bytes if entry.index <= unneeded else self.held_bytes_max
            if entry.index > free_all_to and size_bytes - cut_bytes <= stays:
                break
            cut_bytes += len(entry.data) + ENTRY_OVERHEAD_BYTES
            index = entry.index
        if index > log.base_index:
            self._raft.compact(index)
            self._size_bytes = max(0, size_bytes - cut_bytes)
            # Return memory to the system if much more was in use than now.
            if self._most_bytes - self._size_bytes >= GIVE_BACK_BYTES:
                self.release_memory()

    def _stored_everywhere(self) -> Index:
        """Return the last entry that no follower needs, as far as this node knows.

        Only a leader knows. A follower that needs a snapshot has no use for the log before that.
        """
        state = self._raft.state
        known = [
            progress.match_index
            for progress in state.progress.values()
            if progress.state is not ProgressState.SNAPSHOT
        ]
        if self._needed_after is not None:
            known.append(self._needed_after)
        return min(known, default=state.last_applied)
