"""Decides whether a write is admitted, waits or is refused. Nothing here has side effects.

``quota`` acts on the decisions. The package's docstring defines the terms.
"""

from collections.abc import Collection
from typing import Final, Literal, TypeAlias

import msgspec

from raftcache.operations import JobWrite
from raftcache.sizing import floor_bytes
from raftcache.store.apply.context import REWRITTEN_BYTES_MAX
from raftcache.store.model.commands import Command, keys_of

from .evictor import Evictor
from .exemptions import (
    certain_deletes,
    grows_by_deadlines_only,
    is_overestimated,
    may_free,
    only_delivers,
    retries_jobs,
    takes_lock,
)
from .ledger import Ledger, reserve_bytes
from .rewrites import Lengths

ENTRY_REWRITTEN_BYTES_MAX: Final = 16 * 1024 * 1024
"""What the copies and appends of an entry may rewrite. A request with more begins an entry."""


class Write(msgspec.Struct):
    """A write, with the bytes that it needs and the bytes that are available to it."""

    command: Command
    kind: JobWrite | None
    rewritten: int = 0
    """The bytes that its copies, appends and sums rewrite (``rewrites``)."""
    more_growth: int = 0
    """The part of ``growth`` that arises because earlier writes change the rewritten values."""
    lengths: Lengths | None = None
    """The lengths of the values that the write stores; None if its entry rewrites nothing."""
    growth: int = 0
    later_growth: int = 0
    """What its large transaction needs after this step. ``evictable`` leaves that for later."""
    job_growth: int = 0
    """The growth of the job databases; 0 unless they have a limit of their own."""
    job_room: int = 0
    """What this kind of write may add to the job databases, ignoring unapplied entries."""
    evictable: int = 0
    """Measured only if the free memory is not enough. It does not include ``spared``."""
    spared: int = 0
    """What the floor keeps from being evicted for this write. Measured only if that matters."""
    lock_room: int = 0
    worker_room: int = 0
    """What each reserve has left for the write. Measured only if evictions are not enough."""


class Admit(msgspec.Struct, frozen=True):
    """The write joins the entry, as soon as evictions have made room for it."""

    reason: Literal["fits", "evicts", "deadlines", "retried_job", "lock", "delivery", "worker"]
    growth: int
    reused: Collection[bytes] = ()
    """The keys that the write removes or shortens. ``growth`` is net of their memory."""
    evict_bytes: int = 0


class Wait(msgspec.Struct, frozen=True):
    """The write is decided again in a later turn, and later writes wait behind it."""

    reason: Literal["full_entry", "earlier_term", "earlier_writes", "flush", "evicted_key"]


class Refuse(msgspec.Struct, frozen=True):
    """The write gets an error. Nothing is evicted for it."""

    reason: Literal["rewrites", "job_share", "cache"]
    needed_bytes: int


Decision: TypeAlias = Admit | Wait | Refuse


def fits_easily(growth: int, job_growth: int, ledger: Ledger) -> bool:
    """Return whether at least half of the cache is still free after ``growth`` more bytes.

    ``job_growth`` must also fit in the limit of the job databases. If both hold, the writes can be
    admitted together, without calling :func:`decide` for each write.
    """
    if job_growth and ledger.pending_job_growth + job_growth > ledger.job_share.free_bytes:
        return False
    return (ledger.free - growth) * 2 >= ledger.node.limits.cache_bytes


def decide(write: Write, ledger: Ledger) -> Decision:
    """Decide whether a write is admitted, waits or is refused.

    ``ledger`` accounts for the memory of earlier writes that are not applied yet.
    """
    if write.rewritten:
        if write.rewritten > REWRITTEN_BYTES_MAX:
            return Refuse("rewrites", write.rewritten)
        earlier = ledger.entry.rewritten
        if earlier and earlier + write.rewritten > ENTRY_REWRITTEN_BYTES_MAX:
            return Wait("full_entry")
    if not ledger.is_complete:
        return Wait("earlier_term")
    if write.job_growth and (objection := _check_job_share(write, ledger)):
        return objection
    if ledger.reused and not ledger.reused.isdisjoint(keys_of([write.command])):
        return Wait("earlier_writes")
    if write.growth <= max(0, ledger.free):
        return Admit("fits", write.growth)
    return _without_free_memory(write, ledger)


def _without_free_memory(write: Write, ledger: Ledger) -> Decision:
    """Decide about a write that does not fit in the free memory.

    The first choice is to evict keys. If that is not enough, the write may be exempt from the
    limit. The last choice is to count the memory that the write itself frees.
    """
    if ledger.node.store.has_flushed_keys:
        return Wait("flush")
    if write.growth > max(0, ledger.free) + write.evictable:
        if _uses_evicted_key(write.command, ledger.evictor):
            return Wait("evicted_key")  # The store still has the key, which misleads a dry run.
        if exemption := _exemption(write, ledger):
            return exemption
        if _may_reuse_memory(write, ledger):
            return _by_net_growth(write, ledger)
    return _by_growth(write.growth, write.evictable, ledger)


def _check_job_share(write: Write, ledger: Ledger) -> Wait | Refuse | None:
    """Return None if the limit of the job databases allows the write."""
    command, room, store = write.command, write.job_room, ledger.node.store
    if ledger.pending_job_growth + write.job_growth <= room or takes_lock(command, store):
        return None
    if write.job_growth <= room:
        return Wait("earlier_writes")
    if store.has_flushed_keys:
        return Wait("flush")
    if _may_reuse_memory(write, ledger):
        changes = ledger.dry_runs.effect_of(command, store).changes
        if ledger.job_share.total_of(changes) <= max(0, room):
            return Wait("earlier_writes") if ledger.has_unapplied_writes else None
    return Refuse("job_share", write.job_growth)


def _uses_evicted_key(command: Command, evictor: Evictor) -> bool:
    staged = evictor.staged_by(command)
    used = keys_of([command]) if staged is None else staged.transaction.staged.keys()
    return not evictor.chosen.keys().isdisjoint(used)


def _exemption(write: Write, ledger: Ledger) -> Admit | None:
    """Admit a write that may exceed ``cache.max_bytes``. Nothing is evicted for such a write."""
    command, growth, store = write.command, write.growth, ledger.node.store
    if not write.more_growth:
        if grows_by_deadlines_only(command, store):
            return Admit("deadlines", growth)
        if retries_jobs(command, store):
            return Admit("retried_job", growth)
        if growth <= write.lock_room and takes_lock(command, store):
            return Admit("lock", growth)
    # Consumers outside the job databases may use half of the locks' reserve, to drain a backlog.
    delivery_room = write.lock_room - reserve_bytes(ledger.node.limits.cache_bytes) // 2
    if growth <= delivery_room and only_delivers(command) and not ledger.job_share.growth(command):
        return Admit("delivery", growth)
    return Admit("worker", growth) if growth <= write.worker_room else None


def _may_reuse_memory(write: Write, ledger: Ledger) -> bool:
    """Return whether the memory that a write frees may be subtracted from what it needs.

    This is not allowed for a request that merges the writes of several clients. Producers of jobs
    would otherwise take the memory that workers give back to the reserve.
    """
    return write.kind != "merged" and is_overestimated(write.command, ledger.node.store)


def _by_net_growth(write: Write, ledger: Ledger) -> Decision:
    """Decide about a write by its net growth: the memory that it adds, less what it frees.

    Measuring that can take a dry run, which is exact only after all earlier writes are applied. So
    the write may have to wait for them.
    """
    command, store = write.command, ledger.node.store
    reused = certain_deletes(command).difference(ledger.evictor.chosen)
    growth = write.growth - sum(map(store.size_of, reused))
    if growth > max(0, ledger.free):
        if not ledger.has_unapplied_writes:
            growth, changes = ledger.dry_runs.effect_of(command, store)
            reused = {key for key, change in changes.items() if change < 0}
        elif may_free(command, store) or ledger.dry_runs.effect_of(command, store).growth < growth:
            return Wait("earlier_writes")
    evictable = max(0, ledger.evictable_bytes(command, reused) - write.spared)
    return _by_growth(growth, evictable, ledger, reused)


def _by_growth(
    growth: int, evictable: int, ledger: Ledger, reused: Collection[bytes] = ()
) -> Decision:
    """Refuse a write only if it would not fit after all possible evictions."""
    missing = growth - max(0, ledger.free)
    if missing <= 0:
        return Admit("fits", growth, reused)
    if missing <= evictable:
        # A write also evicts for the data above the limit, but only down to the floor.
        above_floor = max(missing, evictable - floor_bytes(ledger.node.limits.cache_bytes))
        return Admit("evicts", growth, reused, evict_bytes=min(above_floor, growth - ledger.free))
    if missing <= evictable + ledger.pending_evictable:
        return Wait("earlier_writes")
    return Refuse("cache", growth)
