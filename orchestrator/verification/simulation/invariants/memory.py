"""Checks the invariants that ``raftcache.node.memory`` states for its ledger and its quota.

Most of them concern the entry that is being built, so they can't be checked after a turn. Nodes
therefore run these subclasses, which decide nothing and don't change a run.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from unittest.mock import patch

from raftcache.node import server
from raftcache.node.memory import quota
from raftcache.node.memory.ledger import Ledger, reserve_bytes
from raftcache.node.messages.pending import Pending, commands_of
from raftcache.raft.types import Index, Term
from raftcache.store.model.commands import Command, EvictByPolicy


@contextmanager
def checked_memory() -> Iterator[None]:
    """Check the nodes that start in this context."""
    with (
        patch.object(server, "Quota", _CheckedQuota),
        patch.object(quota, "Ledger", _CheckedLedger),
    ):
        yield


class _CheckedLedger(Ledger):
    def forget_applied(self) -> None:
        super().forget_applied()
        log, term = self.node.raft.state.log, self.node.raft.current_term
        for index, _ in self.unapplied:
            assert log.term_at(index) == term, "the ledger counts an entry of another term"
        assert self._last_write >= self._last_inherited, "inherited entries don't count as writes"

    def begin_entry(self) -> None:
        super().begin_entry()
        self._check_free()

    def on_proposed(self, index: Index) -> None:
        self._check_free()
        if self.entry.added or self.entry.freed:
            assert self.entry.has_writes, "an entry changes the memory, but has no writes"
        super().on_proposed(index)

    def reuse(self, keys: Collection[bytes]) -> None:
        for effect in (self.entry, *dict(self.unapplied).values()):
            assert effect.reused.keys().isdisjoint(keys), "two writes reuse the memory of one key"
        super().reuse(keys)

    def update_lock_reserve(self) -> int:
        start, limit = self._reserve_start, self.node.limits.cache_bytes
        room = super().update_lock_reserve()
        if limit <= start < self._reserve_start:
            is_exceeded = limit - self.free > start + reserve_bytes(limit)
            assert is_exceeded, "the reserve of locks rises, although it was not exceeded"
        return room

    def _check_free(self) -> None:
        """Compute the free memory without the ledger's running total and caches."""
        store = self.node.store
        free = self.node.limits.cache_bytes - store.data_bytes
        promised: dict[bytes, int] = {}
        for effect in (self.entry, *dict(self.unapplied).values()):
            evicted = [eviction.key for eviction in effect.evictions]
            free += sum(self.evictor.chosen[key] for key in evicted) - effect.added
            for key, size in (*effect.reused.items(), *effect.assumptions.sizes_to_check(evicted)):
                promised[key] = max(promised.get(key, 0), size - store.size_of(key))
        free -= sum(promised.values())
        assert self.free == free, f"the ledger counts {self.free} free bytes instead of {free}"


class _CheckedQuota(quota.Quota):
    _observed_save: tuple[Term, Index] = (0, 0)

    def admit(self, requests: list[Pending]) -> tuple[list[EvictByPolicy], list[Pending]]:
        offered = [*self._waiting, *requests]
        evictions, admitted = super().admit(requests)
        if self._waiting:
            self._check_order(offered)
        assert self._credit >= 0, "the credit for evictions is negative"
        entry = self.ledger.entry
        if self.ledger.free + entry.added - entry.freed >= 0:
            assert self._credit <= entry.freed, "an entry within the limit begins with credit"
        return evictions, admitted

    def _check_order(self, offered: list[Pending]) -> None:
        """Check that the waiting writes are the last ones, apart from priority commands."""
        ordinary = [
            id(pending)
            for pending, command in zip(offered, commands_of(offered), strict=True)
            if type(command) not in quota.PRIORITY_COMMANDS
        ]
        waiting = list(map(id, self._waiting))
        assert ordinary[-len(waiting) :] == waiting, "a write overtakes one that waits for memory"

    def save_job_reserves(self, propose: Callable[[Sequence[Command]], Index]) -> None:
        def checked_propose(changes: Sequence[Command]) -> Index:
            raft, applied = self._node.raft, self._node.store.last_applied
            # Any entry of an earlier term may be a save.
            is_current = raft.state.log.term_at(applied) == raft.current_term
            is_applied = is_current and self._observed_save <= (raft.current_term, applied)
            assert is_applied, "the workers' reserves are saved before an earlier save is applied"
            index = propose(changes)
            self._observed_save = (raft.current_term, index)
            return index

        super().save_job_reserves(checked_propose)
