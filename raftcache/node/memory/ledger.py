"""Accounts for the memory of the log entries that the leader has proposed but not yet applied.

The effect of an unapplied entry is an estimate. The store has the exact size afterwards, so errors
do not add up. The package's docstring defines the terms.
"""

from collections import deque
from collections.abc import Collection, Container, Iterable
from typing import Final

import msgspec

from raftcache.common.process.progress import report_progress, with_progress
from raftcache.node.context import NodeContext
from raftcache.raft.types import Index, Term
from raftcache.store.model.commands import Command, EvictByPolicy, keys_of

from .assumptions import Assumptions
from .dry_runs import DryRuns
from .evictor import EVICTIONS_MAX, Evictor
from .job_share import JobShare
from .kept_keys import KeptKeys
from .rewrites import Lengths

RESERVE_BYTES_MAX: Final = 8 * 1024 * 1024
"""The reserve of locks exceeds the cache by no more than this."""


def reserve_bytes(cache_bytes: int) -> int:
    """Return by how much the keys of locks may exceed the limit of a cache."""
    return min(cache_bytes // 8, RESERVE_BYTES_MAX)


class EntryEffect(msgspec.Struct):
    """The estimated effect of one entry."""

    assumptions: Assumptions
    added: int = 0
    """The growth of its writes."""
    over_limit: int = 0
    """The part of ``added`` for retried jobs and workers. It does not use the reserve of locks."""
    added_to_jobs: int = 0
    """The growth of its writes in the job databases, if these have a limit of their own."""
    freed: int = 0
    """The size of the keys in ``evictions``. What deletions free counts only once it is applied."""
    evictions: list[EvictByPolicy] = []
    rewritten: int = 0
    """The bytes that its copies, appends and sums rewrite."""
    lengths: Lengths = msgspec.field(default_factory=Lengths)
    """The lengths of the values that it writes, for the estimates of later rewrites."""
    has_writes: bool = False
    """Whether the entry may change keys. Invariant: true if ``added`` or ``freed`` is not 0."""
    reused: dict[bytes, int] = {}
    """The sizes of the keys that its writes remove or shorten to get the memory that they need."""


class Ledger:
    """The memory usage that the cache will have once all proposed entries are applied."""

    def __init__(self, node: NodeContext, evictor: Evictor) -> None:
        self.node = node
        self.evictor = evictor
        self.dry_runs = DryRuns()
        self.job_share = JobShare(node)
        self.entry = EntryEffect(Assumptions(node.store, evictor.chosen))
        """The entry that is being built."""
        self.unapplied: deque[tuple[Index, EntryEffect]] = deque()
        """The proposed entries, in log order. Invariant: all belong to ``_term``."""
        self._term: Term = 0
        self.free = 0
        """Invariant: the free memory after ``unapplied`` and ``entry``. It may be negative."""
        self.reused: set[bytes] = set()
        """The keys whose memory these entries reuse. Invariant: one write at most reuses a key."""
        self._reused_evictable: int | None = None
        """Caches the evictable size of ``reused`` while one entry is built."""
        self._last_inherited: Index = 0
        """The end of the log when the term was first seen. The effects up to there are unknown."""
        self._last_write: Index = 0
        """The last entry that may change keys. Invariant: at least ``_last_inherited``."""
        self._in_use: dict[bytes, Index] = {}
        """The last unapplied entry that names each key. Complete up to ``_last_in_use``."""
        self._last_in_use: Index = 0
        self._early_sizes: tuple[Index, dict[bytes, int]] | None = None
        """Caches :meth:`_freed_early` for the last applied entry."""
        self._jobs_freed_early = 0
        self._reserve_start = 0
        """Where the reserve of locks begins: at the limit, or after the data if the limit was
        lowered or exceeded. Invariant: data that replaces the keys of locks does not raise it."""

    def begin_entry(self) -> None:
        """Begin an empty entry, and compute the free memory."""
        self.forget_applied()
        store = self.node.store
        self.entry = EntryEffect(Assumptions(store, self.evictor.chosen))
        self.free = self.node.limits.cache_bytes - store.data_bytes
        self.free -= sum([effect.added - effect.freed for _, effect in self.unapplied])
        freed_early = self._freed_early()
        self.free -= sum(freed_early.values())
        self._jobs_freed_early = self.job_share.total_of(freed_early) if freed_early else 0
        self._reused_evictable = None if self.reused else 0

    def add_growth(self, growth: int, job_growth: int) -> None:
        """Charge admitted writes to the entry."""
        self.free -= growth
        self.entry.added += growth
        self.entry.added_to_jobs += job_growth
        self.entry.has_writes = True

    def evict(self, size_bytes: int, kept: KeptKeys, keys_max: int = EVICTIONS_MAX) -> int:
        """Add evictions to the entry and return their size, which the end of a turn may limit."""
        evictions, freed = self.evictor.choose(size_bytes, kept, keys_max)
        self.entry.has_writes |= bool(evictions)
        self.entry.evictions += evictions
        self.entry.freed += freed
        self.free += freed
        return freed

    def reuse(self, keys: Collection[bytes]) -> None:
        """Promise the memory of these keys to the entry that is being built."""
        self.entry.reused |= {key: self.node.store.size_of(key) for key in keys}
        self.reused.update(keys)
        if self._reused_evictable is not None:
            self._reused_evictable += self.evictor.size_of(keys)

    def on_proposed(self, index: Index) -> None:
        """Record the log index of the entry."""
        if self.entry.has_writes:
            self._last_write = index
            self.unapplied.append((index, self.entry))

    @property
    def is_complete(self) -> bool:
        """Whether the entries of earlier terms are applied, so that all effects are known."""
        return self.node.store.last_applied >= self._last_inherited

    @property
    def has_unapplied_writes(self) -> bool:
        """Whether an admitted write or an eviction has yet to change the store."""
        return self.entry.has_writes or self.node.store.last_applied < self._last_write

    @property
    def pending_job_growth(self) -> int:
        """The memory of the job databases that is promised to admitted writes."""
        unapplied = sum([effect.added_to_jobs for _, effect in self.unapplied])
        return self.entry.added_to_jobs + unapplied + self._jobs_freed_early

    @property
    def pending_evictable(self) -> int:
        """How much more may be evictable when the admitted writes are applied."""
        if self.node.limits.eviction == "none":
            return 0
        return self.entry.added + sum([effect.added for _, effect in self.unapplied])

    def evictable_bytes(self, command: Command, reused: Iterable[bytes] = ()) -> int:
        """Return what may be evicted for a write: no key that it names, reuses or has staged."""
        evictor = self.evictor
        if self._reused_evictable is None:
            self._reused_evictable = evictor.size_of(self.reused)
        staged = evictor.staged_by(command)
        staged_bytes = 0 if staged is None else evictor.size_of_staged(staged)
        unnamed_bytes = evictor.evictable_bytes(keys_of([command]).union(reused))
        return max(0, unnamed_bytes - self._reused_evictable - staged_bytes)

    def update_lock_reserve(self) -> int:
        """Move the reserve of locks if the data requires that, and return its unused bytes."""
        store = self.node.store
        cache_bytes = self.node.limits.cache_bytes
        over_limit = self.entry.over_limit + sum(
            [effect.over_limit for _, effect in self.unapplied]
        )
        reserve = reserve_bytes(cache_bytes)
        used = cache_bytes - self.free - over_limit
        unbound = max(cache_bytes, store.non_ephemeral_bytes(timed=False))
        if not max(cache_bytes, used - reserve) <= self._reserve_start <= unbound:
            self._reserve_start = unbound
        return self._reserve_start + reserve - used

    def kept_keys(self) -> KeptKeys:
        """Return the keys that the entry and the unapplied entries name, reuse or commit."""
        kept = KeptKeys(self._keys_in_use(), self.reused, self.entry.assumptions.keys)
        if self.node.store.keyspace.transactions:
            entries = [self.entry, *[effect for _, effect in self.unapplied]]
            for commit in {commit for entry in entries for commit in entry.assumptions.commits}:
                kept.add_staged(self.evictor.staged_by(commit))
        return kept

    def _keys_in_use(self) -> Container[bytes]:
        """Return the keys that are named by entries that are not yet applied."""
        for index, effect in self.unapplied:
            if index > self._last_in_use:
                self._in_use |= dict.fromkeys(effect.assumptions.keys, index)
                self._last_in_use = index
        return self._in_use

    def _freed_early(self) -> dict[bytes, int]:
        """Return the memory that is free in the store, but promised to unapplied entries, by key.

        The entries replace, reuse or evict keys that have since expired, shrunk or been deleted.
        """
        store = self.node.store
        if self._early_sizes is not None and self._early_sizes[0] == store.last_applied:
            return self._early_sizes[1]
        sizes: dict[bytes, int] = {}
        for _, effect in self.unapplied:
            evicted = (eviction.key for eviction in effect.evictions)
            for key, size in (*effect.reused.items(), *effect.assumptions.sizes_to_check(evicted)):
                sizes[key] = max(size, sizes.get(key, 0))
            report_progress()
        freed = {
            key: size
            for key in with_progress(list(sizes))
            if (size := sizes[key] - store.size_of(key)) > 0
        }
        self._early_sizes = (store.last_applied, freed)
        return freed

    def forget_applied(self) -> None:
        """Forget entries that were applied, or that belong to another term."""
        term = self.node.raft.current_term
        applied = self.node.store.last_applied
        while self.unapplied and (term != self._term or self.unapplied[0][0] <= applied):
            self._forget(*self.unapplied.popleft())
        if term != self._term:
            self._last_in_use = 0  # The indexes of lost entries are used again.
            self._reserve_start = 0  # Another leader may have retried jobs.
            self._term = term
            self._last_write = self.node.raft.state.log.last_index
            self._last_inherited = self._last_write

    def _forget(self, index: Index, effect: EntryEffect) -> None:
        self.evictor.forget(effect.evictions)
        self._early_sizes = None
        if effect.over_limit:
            self._reserve_start = 0
        self.reused.difference_update(effect.reused)
        for key in effect.assumptions.keys if index <= self._last_in_use else ():
            if self._in_use.get(key) == index:
                del self._in_use[key]
