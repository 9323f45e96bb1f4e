"""Keeps the data within ``cache.max_bytes``: decides whether a write goes on, waits or is refused.

- Evictions go into the entry of the write that needs their memory. If they are more than the work
  of one turn, they get entries of their own while the write waits. Later writes wait behind it, so
  that they keep their order and leave the memory to it. Sessions are renewed meanwhile.
- A write is refused only if it would not fit after all evictions, and then nothing is evicted for
  it. Reads, deletes and shorter values still work, and locks have a reserve above the limit.
- The effect of entries that are not yet applied is estimated. The next write corrects errors of the
  estimate.
- Copies and appends rewrite values that they do not contain (``rewrites``). That takes time and
  memory on every node, so it is limited for each request and each entry.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Any, Final

from ...raft.types import Index, Term
from ...store.commands import (
    Evict,
    Fenced,
    KeepAlive,
    OpenSession,
    Set,
    SetFully,
    keys_of,
    may_fill,
)
from ...store.context import FILLED_BYTES_MAX
from ...store.machine import StateMachine
from ..context import NodeContext
from ..messages.pending import Pending
from .eviction import Evictor
from .rewrites import Lengths, Rewrites

EVICTING_VERSION: Final = 3
"""The first version of commands that can evict keys."""
GROWTH_MAX: Final = 20
"""A request adds less than this multiple of its own length, even with the shortest keys, unless
it copies a key or writes at an offset."""
ENTRY_REWRITTEN_BYTES_MAX: Final = 16 * 1024 * 1024
"""What the copies and appends of an entry may rewrite. A request with more begins an entry."""
RESERVE_BYTES_MAX: Final = 8 * 1024 * 1024
LOCK_VALUE_BYTES_MAX: Final = 1024
"""A bound key with a longer value is data, and no lock."""
SMALL_KEY_BYTES: Final = 512
"""A cache without room for this has an alarm, even before it refuses a write."""
ALARM_MS: Final = 300_000
"""How long the alarm lasts after a larger write was refused, unless there is room for it again."""

_NEVER_WAIT: Final = frozenset({OpenSession, KeepAlive})


def reserve_bytes(cache_bytes: int) -> int:
    """Return by how much the keys of locks may exceed the limit of a cache."""
    return min(cache_bytes // 8, RESERVE_BYTES_MAX)


@dataclass(slots=True)
class Plan:
    """The estimated effect of one entry."""

    added: int = 0
    freed: int = 0
    evictions: list[Evict] = field(default_factory=list)
    rewritten: int = 0
    lengths: Lengths = field(default_factory=Lengths)


class Quota:
    """Admits writes to the entries that are about to be proposed, and plans evictions."""

    def __init__(self, node: NodeContext, evictor: Evictor) -> None:
        self._node = node
        self._evictor = evictor
        self._unapplied: deque[tuple[Index, Plan]] = deque()
        """The effects of entries that are not yet applied."""
        self._term: Term = 0
        self._entry = Plan()
        """The effect of the entry that is being built."""
        self._left = 0
        """The free memory after that entry; negative after the limit was lowered."""
        self._credit = 0
        """What evictions have freed and writes have not used, while the cache is too full."""
        self._waiting: list[Pending] = []
        self._is_stuck = False
        """Whether the last turn found nothing to evict for a waiting write."""
        self._refused = (0, 0)
        """The growth of the last write that was refused, and the end of its alarm."""

    def alarms(self) -> list[str]:
        """Return the alarms for ``status``."""
        node, (growth, until_ms) = self._node, self._refused
        if node.store.command_version < EVICTING_VERSION:
            return []
        self._forget_applied()
        needed = max(SMALL_KEY_BYTES, growth if node.now_ms < until_ms else 0)
        left = max(0, node.limits.cache_bytes - node.store.data_bytes)
        if needed <= left + self._evictor.evictable_bytes() + self._pending_freed:
            self._refused = (0, 0)
            return []
        return [f"over_quota: writes are refused, because {self._why_full}"]

    def admit(self, requests: list[Pending]) -> tuple[list[Evict], list[Pending]]:
        """Return the evictions that an entry needs, and which of these writes it may contain.

        The other writes are refused, or left for :meth:`end_turn`.
        """
        self._entry = Plan()
        # Before version 3 there are neither evictions nor a limit.
        if self._node.store.command_version < EVICTING_VERSION:
            return [], requests
        commands: list[Any] = [pending.request.command for pending in requests]
        fills = may_fill(commands)
        if self._fit_easily(requests, fills=fills):
            self._entry.lengths.unexamined = commands
            return [], requests
        # No key of the entry is evicted: a condition on it must not fail because of that. If only
        # such keys are left, the first write gets the entry for itself.
        sharing = 1 if self._is_stuck else len(commands)
        kept = set() if self._waiting else keys_of(commands[:sharing])
        admitted = []
        for position, (pending, command) in enumerate(zip(requests, commands, strict=True)):
            if type(command) in _NEVER_WAIT:
                admitted.append(pending)
            elif self._waiting or position >= sharing:
                self._waiting.append(pending)
            elif fills:
                if self._admit_rewrites(pending, command, kept):
                    admitted.append(pending)
            elif self._find_memory(pending, command, kept):
                admitted.append(pending)
                self._entry.lengths.unexamined.append(command)
        evictions = self._entry.evictions
        if kept:
            self._is_stuck = bool(self._waiting) and not (evictions or admitted or self._unapplied)
        return evictions, admitted

    def on_proposed(self, index: Index) -> None:
        """Record the index of the entry that was built last."""
        if self._entry.added or self._entry.freed or self._entry.rewritten:
            self._unapplied.append((index, self._entry))

    def end_turn(self) -> list[Pending]:
        """Return the writes that wait for evictions, in order. Offer them again in a later turn."""
        waiting, self._waiting = self._waiting, []
        self._is_stuck &= bool(waiting)
        self._evictor.begin_turn()
        return waiting

    def _fit_easily(self, requests: list[Pending], *, fills: bool) -> bool:
        """Return whether half of the cache stays free, so that commands need not be examined."""
        self._forget_applied()
        cache_bytes = self._node.limits.cache_bytes
        self._left = cache_bytes - self._node.store.data_bytes
        self._left -= sum([plan.added - plan.freed for _, plan in self._unapplied])
        if self._left >= 0:
            self._credit = 0
        most = GROWTH_MAX * sum([len(pending.frame) for pending in requests])
        if self._waiting or (self._left - most) * 2 < cache_bytes or fills:
            return False
        self._entry.added = most
        return True

    def _admit_rewrites(self, pending: Pending, command: Any, kept: set[bytes]) -> bool:
        """Like :meth:`_find_memory`, in an entry with copies or appends."""
        entry = self._entry
        earlier = [*[plan.lengths for _, plan in self._unapplied], entry.lengths]
        rewrites = Rewrites(command, self._node.store, earlier)
        size = rewrites.size_bytes
        if size > FILLED_BYTES_MAX:
            message = (
                f"the copies and appends of this request may rewrite {size} bytes of values, and "
                f"the limit is {FILLED_BYTES_MAX}: nothing was changed; send fewer of them at once"
            )
            self._node.replies.refuse(pending, "too_large", message)
        elif size and entry.rewritten and entry.rewritten + size > ENTRY_REWRITTEN_BYTES_MAX:
            self._waiting.append(pending)
        elif self._find_memory(pending, command, kept, rewrites.more_growth):
            entry.rewritten += size
            entry.lengths.extend(rewrites.lengths)
            return True
        return False

    def _find_memory(
        self, pending: Pending, command: Any, kept: set[bytes], more_growth: int = 0
    ) -> bool:
        """Find memory for a write; False: it waits, or was refused."""
        growth = command.growth(self._node.store) + more_growth
        if growth > max(0, self._left):
            # A cache that is too full accepts a write that evicts as much as it adds.
            missing = growth - max(0, self._left)
            evictable = self._evictor.evictable_bytes(keys_of([command]))
            if missing <= evictable:
                self._evict(min(evictable, growth - self._left), kept)
                if growth > max(self._left, self._credit):
                    self._waiting.append(pending)
                    return False
                self._credit = max(0, self._credit - growth)
            elif more_growth or not self._fits_reserve(command, growth):
                if missing <= evictable + self._pending_evictable:
                    self._waiting.append(pending)
                else:
                    self._refuse(pending, growth)
                return False
        self._left -= growth
        self._entry.added += max(0, growth)
        self._entry.freed += max(0, -growth)
        return True

    def _evict(self, size_bytes: int, kept: set[bytes]) -> None:
        evictions, freed = self._evictor.choose(size_bytes, kept)
        self._entry.evictions += evictions
        self._entry.freed += freed
        self._left += freed
        self._credit += freed

    def _fits_reserve(self, command: Any, growth: int) -> bool:
        store = self._node.store
        reserve = reserve_bytes(self._node.limits.cache_bytes)
        room = self._left + reserve
        if room < 0:  # The limit was lowered, and other keys take the reserve.
            room = self._left + store.unbound_bytes(timed=False)
            room += reserve - self._node.limits.cache_bytes
        return growth <= room and _grows_by_locks_only(command, store)

    @property
    def _pending_evictable(self) -> int:
        """How much more may be evictable when the entries under way are applied."""
        if self._node.limits.eviction == "none":
            return 0
        return self._entry.added + sum([plan.added for _, plan in self._unapplied])

    @property
    def _pending_freed(self) -> int:
        return sum([plan.freed for _, plan in self._unapplied])

    def _forget_applied(self) -> None:
        """Forget entries that were applied, or that belong to another term."""
        term, applied = self._node.raft.current_term, self._node.store.last_applied
        while self._unapplied and (term != self._term or self._unapplied[0][0] <= applied):
            self._evictor.forget(self._unapplied.popleft()[1].evictions)
        self._term = term

    @property
    def _why_full(self) -> str:
        limits = self._node.limits
        return (
            f"the cache is full (cache.max_bytes: {limits.cache_bytes}), and too few keys may be "
            f"evicted (cache.eviction: {limits.eviction}): delete keys, give them a time to live, "
            "or change these settings"
        )

    def _refuse(self, pending: Pending, growth: int) -> None:
        node = self._node
        if growth > node.limits.cache_bytes:
            message = (
                f"this request needs {growth} bytes, more than the whole cache (cache.max_bytes: "
                f"{node.limits.cache_bytes}): write less at once, or raise the setting"
            )
        else:
            message = self._why_full
            self._refused = (growth, node.now_ms + ALARM_MS)
        node.replies.refuse(pending, "over_quota", message)


def _grows_by_locks_only(command: Any, store: StateMachine) -> bool:
    """Return whether a command needs memory for nothing but the keys of locks.

    These are small bound keys, and the key in which a lock with a delay names its holder.
    """
    kind = type(command)
    if kind is SetFully and command.session is not None:
        return len(command.value) <= LOCK_VALUE_BYTES_MAX
    if kind is Fenced and type(command.op) is Set and command.op.value == command.key:
        return True
    if parts := command.parts():
        return all(_grows_by_locks_only(part, store) for part in parts)
    return bool(command.growth(store) <= 0)
