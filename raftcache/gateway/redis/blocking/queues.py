"""Decides which waiting command may pop next. It only reads from the cluster.

Commands queue by key, in arrival order. When keys may have received elements, the gateway reads
their lengths and gives a *turn*, the permission to pop, to as many commands as there are elements
for. A command keeps its place until it ends, because another gateway may take the elements first.
On a busy key (``busy_keys``), a new command gets its turn without a read, unless it would overtake
another command.

The consumers of a group poll by themselves. A write wakes only the first consumer of each group,
which wakes the next consumers when it leaves. So one entry does not cause a thousand requests.

In Redis, a write and the commands that it unblocks are one atomic step. Here they are separate
requests, so a later command on these keys waits until they are served (:meth:`Queues.serve`).
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import TypeAlias

import msgspec

from raftcache.client.raw import Operation, Result, error_of
from raftcache.errors import RequestError
from raftcache.gateway.redis.backend.backend import OPERATIONS_MAX, Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.watches import RETRY_SECONDS
from raftcache.gateway.redis.chunking.key_reads import read_in_parts
from raftcache.gateway.redis.commands.effects import SMALL_OPERATIONS
from raftcache.gateway.redis.commands.waits import Blocking, BlockingDelivery, BlockingPop
from raftcache.operations import REDIS_PREFIXES, WaitingCount
from raftcache.store.collections.actions import Preview

from .busy_keys import BusyKeys
from .key_watches import KeyWatches


@dataclass(slots=True, eq=False)
class Waiter:
    """A blocking command that waits in the queues of its keys.

    The event ``changed`` wakes the command when it has something to do.
    """

    command: Blocking
    database: int
    context: CommandContext
    arrival: float = field(default_factory=time.monotonic)
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    was_examined: bool = False
    """Whether the gateway has read the command's keys since the command arrived."""
    is_blocked: bool = False
    """Whether all its keys were found empty. Until then, it tries the keys in argument order."""
    turn: bytes | None = None
    """The key from which the command may pop now. Until ``was_examined``, its pop tries all
    keys."""
    probes: dict[bytes, Operation] = field(default_factory=dict)
    """For each stream of a blocked reader or consumer, the read that shows if it can be served."""

    @property
    def is_popping(self) -> bool:
        """Whether the command has started to pop, and was never blocked."""
        return self.turn is not None and not (self.is_blocked or self.changed.is_set())

    @property
    def waits_for_space(self) -> bool:
        """Whether the command's write was refused for lack of space, and is being retried."""
        return any(caller.worker.refused_since is not None for caller in self.context.callers)


_Filter: TypeAlias = Callable[[Waiter], bool]


class Queues:
    """The waiters of one gateway. ``undelivered`` estimates the entries for a key and a group."""

    def __init__(self, backend: Backend, undelivered: Callable[[bytes, bytes], int]) -> None:
        self.answered = 0.0
        """When the cluster has last answered a read."""
        self.busy_keys = BusyKeys()
        self.keys: Counter[bytes] = Counter()
        """How many commands wait for each key, move elements to it, or were announced for it."""
        self._backend = backend
        self._by_key: dict[bytes, dict[Waiter, None]] = {}
        self._arrived: dict[Waiter, None] = {}
        """The pops that are not blocked."""
        self._readers: dict[bytes, dict[Waiter, None]] = {}
        """The waiters in ``_by_key`` that only read, and take no element."""
        self._consumers: dict[bytes, dict[bytes, dict[Waiter, None]]] = {}
        """The waiters in ``_by_key`` that are consumers, by key and by consumer group."""
        self._undelivered = undelivered
        self._sources: dict[bytes, Counter[bytes]] = {}
        """Maps the target key of each waiting move to the source keys."""
        self._has_advanced = asyncio.Event()
        """Set and replaced when a command ends, and when a reader or consumer blocks."""
        self._changed: dict[bytes, None] = {}
        self._promised: Counter[bytes] = Counter()
        """For each key, how many elements are promised to commands that may now pop."""
        self._is_due = False
        self._is_examining = False
        self._watches = KeyWatches(
            backend, self._by_key, self._has_blocked, self._on_change, self._wake_consumers
        )

    def announce(self, command: Blocking) -> None:
        """Note a reader or consumer until its task starts, in the next iteration of the loop.

        A ``DEL`` that arrives in the same iteration would otherwise overtake its first read.
        """
        if not isinstance(command, BlockingPop):
            self._count_keys(command, 1)
            asyncio.get_running_loop().call_soon(self._count_keys, command, -1)

    def _count_keys(self, command: Blocking, change: int) -> None:
        for key in command.keys:
            _subtract(self.keys, key, -change)
        if isinstance(command, BlockingPop) and command.target is not None:
            _subtract(self.keys, command.target, -change)

    def add(self, waiter: Waiter) -> None:
        """Put a command at the end of the queues of its keys."""
        self._count_keys(waiter.command, 1)
        for key in waiter.command.keys:
            self._by_key.setdefault(key, {})[waiter] = None
        if isinstance(waiter.command, BlockingPop):
            self._arrived[waiter] = None
            if waiter.command.target is not None:
                self._sources.setdefault(waiter.command.target, Counter()).update(
                    waiter.command.keys
                )
            if (busy := self._busy_key_for(waiter)) is None:
                self._examine_soon()
            else:
                self._promised[busy] += waiter.command.most
                waiter.turn = busy
        elif isinstance(waiter.command, BlockingDelivery):
            for key in waiter.command.keys:
                groups = self._consumers.setdefault(key, {})
                groups.setdefault(waiter.command.group, {})[waiter] = None
        else:
            for key in waiter.command.keys:
                self._readers.setdefault(key, {})[waiter] = None

    def _busy_key_for(self, waiter: Waiter) -> bytes | None:
        """Return a key that probably has elements, unless an earlier command is still waiting."""
        keys = waiter.command.keys
        if len(keys) > SMALL_OPERATIONS:
            return None
        busy = next(
            (key for key in keys if self.busy_keys.length_of(key) > self._promised[key]), None
        )
        earlier = (other for key in keys for other in self._by_key[key] if other is not waiter)
        return busy if busy and all(other.is_popping for other in earlier) else None

    def block(self, waiter: Waiter) -> None:
        """Block a command until one of its keys is written."""
        waiter.is_blocked = waiter.was_examined = True
        self._arrived.pop(waiter, None)
        for key in waiter.command.keys:
            self._watches.watch(key)

    def block_reader(self, waiter: Waiter, probes: Iterable[Operation]) -> None:
        """Block a reader or consumer whose first attempt has found no entry."""
        waiter.probes = {probe["key"]: probe for probe in probes}
        self.block(waiter)
        self._note_progress()

    def end_turn(self, waiter: Waiter) -> None:
        """Record that a command has tried to pop, or will not."""
        key, waiter.turn = waiter.turn, None
        if key is None:
            return
        assert isinstance(waiter.command, BlockingPop), "only pops have turns"
        _subtract(self._promised, key, waiter.command.most)
        if key in self._by_key:
            for own in waiter.command.keys:  # It has missed their changes meanwhile.
                self._changed[own] = None
        if self._changed or self._arrived:
            self._examine_soon()

    def remove(self, waiter: Waiter) -> None:
        """Remove a command that has ended."""
        self._arrived.pop(waiter, None)
        for key in set(waiter.command.keys):
            for queues in (self._by_key, self._readers):
                if waiter in queues.get(key, ()):
                    del queues[key][waiter]
                    if not queues[key]:
                        del queues[key]
        command = waiter.command
        if isinstance(command, BlockingPop) and command.target is not None:
            _subtract(self._sources[command.target], command.keys[0], 1)
            if not self._sources[command.target]:
                del self._sources[command.target]
        if isinstance(command, BlockingDelivery):
            for key in set(command.keys):
                self._remove_consumer(waiter, command, key)
        self.end_turn(waiter)
        self._count_keys(command, -1)
        self._note_progress()

    def _note_progress(self) -> None:
        self._has_advanced.set()
        self._has_advanced = asyncio.Event()

    def _remove_consumer(self, waiter: Waiter, command: BlockingDelivery, key: bytes) -> None:
        """Remove a consumer. If it was the first, wake as many others as may find entries."""
        groups = self._consumers[key]
        queue = groups[command.group]
        was_first = next(iter(queue)) is waiter
        del queue[waiter]
        if was_first:
            for other in islice(queue, self._undelivered(key, command.group) // command.most or 1):
                other.changed.set()
        if not queue:
            del groups[command.group]
        if not groups:
            del self._consumers[key]

    def _wake_consumers(self, key: bytes) -> None:
        for queue in self._consumers.get(key, {}).values():
            next(iter(queue)).changed.set()

    def _has_pops(self, key: bytes) -> bool:
        consumers = sum(map(len, self._consumers[key].values())) if key in self._consumers else 0
        return len(self._by_key.get(key, ())) > len(self._readers.get(key, ())) + consumers

    def count_workers(self) -> Iterator[WaitingCount]:
        """Yield how many pops wait for each key."""
        for key, waiters in self._by_key.items():
            counts = Counter(
                (waiter.database, waiter.command.kind)
                for waiter in waiters
                if isinstance(waiter.command, BlockingPop)
            )
            for (database, kind), count in counts.items():
                yield database, key.removeprefix(REDIS_PREFIXES[database]), kind, count

    def has_readers(self, key: bytes) -> bool:
        """Return whether an ``XREAD`` waits for a stream."""
        return key in self._readers

    def groups_of(self, key: bytes) -> Iterable[bytes]:
        """Return the groups whose consumers wait for a stream."""
        return self._consumers.get(key, ())

    def has_blocked_consumers(self, command: BlockingDelivery) -> bool:
        """Return whether a consumer that was added has a blocked consumer in one of its queues."""
        queues = (self._consumers[key][command.group] for key in command.keys)
        return any(waiter.is_blocked for queue in queues for waiter in queue)

    def offer_to_earlier(self, consumer: Waiter, group: bytes, key: bytes, count: int) -> bool:
        """Wake the waiters for ``count`` new entries. Return whether earlier consumers want all."""
        self._on_change(key)
        for waiter in self._consumers[key][group]:
            if waiter is consumer or count <= 0:
                break
            assert isinstance(waiter.command, BlockingDelivery), "only consumers have groups"
            count -= waiter.command.most
        return count <= 0

    async def serve(self, keys: Iterable[bytes], consumer: Waiter | None = None) -> None:
        """Wait until the commands that are waiting now have received the elements of these keys.

        A new ``consumer`` waits only for the earlier commands that are blocked.

        If commands keep failing, the wait ends after a fraction of a command's time limit. It does
        not include keys that a large transaction locks, because readers must not wait for a lock.

        Raises:
            RequestError: The keys could not be read.
        """
        started_at = time.monotonic()

        def is_earlier(waiter: Waiter) -> bool:
            if consumer is None:
                return waiter.arrival <= started_at
            return waiter.is_blocked and waiter.arrival <= consumer.arrival

        deadline = started_at + self._backend.seconds / 4
        while (sources := self._with_sources(keys)) and time.monotonic() < deadline:
            has_advanced = self._has_advanced
            found = await self._read(list(filter(self._has_pops, sources)))
            due = {key for key, stat in found.items() if self._has_pop(key, stat, is_earlier)}
            due |= await self._due_streams(sources, is_earlier)
            # A move that has ended during the read may have served another one.
            if not due and all(key in self._by_key for key in found):
                return
            for key in due:
                self._on_change(key)
            if due:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(has_advanced.wait(), RETRY_SECONDS)

    async def _due_streams(self, keys: list[bytes], is_earlier: _Filter) -> set[bytes]:
        """Return the keys on which an earlier reader or consumer has yet to block or be served."""
        due = set()
        probes = {}
        for key in keys:
            for waiter in self._next_readers(key, is_earlier):
                if waiter.is_blocked:
                    probes[msgspec.msgpack.encode(waiter.probes[key])] = waiter.probes[key]
                else:
                    due.add(key)
        if due or not probes:
            return due
        reads = list(probes.values())
        results = await read_in_parts(self._backend, reads, self._backend.new_context())
        pairs = zip(reads, results, strict=True)
        return {probe["key"] for probe, result in pairs if _ends_wait(probe, result)}

    def _next_readers(self, key: bytes, is_earlier: _Filter) -> Iterator[Waiter]:
        """Yield the earlier readers of a stream, and the consumers that represent their groups.

        A group that waits for space is left out, because ``XDEL`` or ``XTRIM`` may free it.
        """
        yield from filter(is_earlier, self._readers.get(key, ()))
        for queue in self._consumers.get(key, {}).values():
            first, last = (next(filter(is_earlier, end), None) for end in (queue, reversed(queue)))
            if first and last and not first.waits_for_space:
                yield from (first, last)  # The last consumer may not have blocked yet.

    def _with_sources(self, keys: Iterable[bytes]) -> list[bytes]:
        """Return the keys whose waiting commands may change ``keys``, except for locked keys.

        For example, while ``BLMOVE a b`` waits, the result for ``b`` includes ``a``.
        """
        reached = list(keys)
        known = set(reached)
        for key in reached:
            sources = self._sources.get(key, {}).keys() - known
            reached += sources
            known |= sources
        return [key for key in known if key in self._by_key and not self._backend.is_locked(key)]

    def _has_pop(self, key: bytes, stat: Result, is_earlier: _Filter) -> bool:
        return any(
            isinstance(waiter.command, BlockingPop)
            and waiter.command.kind == stat.get("type")
            and is_earlier(waiter)
            for waiter in self._by_key.get(key, ())
        )

    def _has_blocked(self, key: bytes) -> bool:
        return any(waiter.is_blocked for waiter in self._by_key[key])

    def _on_change(self, key: bytes) -> None:
        for reader in self._readers.get(key, ()):
            reader.changed.set()
        self._wake_consumers(key)
        if self._has_pops(key):
            self._changed[key] = None
            self._examine_soon()

    def _examine_soon(self) -> None:
        self._is_due = True
        if not self._is_examining:
            self._is_examining = True
            self._backend.start(self._examine_all())

    async def _examine_all(self) -> None:
        try:
            while self._is_due:
                self._is_due = False
                changed, self._changed = self._changed, {}
                try:
                    await self._examine(list(filter(self._is_awaited, changed)))
                except RequestError:
                    self._changed = changed | self._changed
                    self._is_due = True
                    await asyncio.sleep(RETRY_SECONDS)
        finally:
            self._is_examining = False

    def _is_awaited(self, key: bytes) -> bool:
        return any(waiter.turn is None for waiter in self._by_key.get(key, ()))

    def _ready_arrivals(self) -> Iterator[Waiter]:
        """Yield the new commands whose keys should be read next.

        A pop that skips the initial read may find nothing. Later commands in its database wait for
        its result, so that commands become blocked in the order of their arrival. They do not wait
        during a database lock, because they must be able to time out.
        """
        undecided = set()
        for waiter in self._arrived:
            if waiter.turn is not None and not waiter.was_examined:
                if not self._backend.is_locked(waiter.turn):
                    undecided.add(waiter.database)
            elif waiter.turn is None and waiter.database not in undecided:
                yield waiter

    async def _examine(self, changed: list[bytes]) -> None:
        """Read the changed keys and the keys of new commands, and let waiters take their turns."""
        arrived = list(self._ready_arrivals())
        # The watches of a command's keys may report in another order than that of the writes.
        first_waiters = dict.fromkeys(next(iter(self._by_key[key])) for key in changed)
        others = [key for waiter in (*first_waiters, *arrived) for key in waiter.command.keys]
        promised = self._promised.copy()  # The read may or may not show their pops.
        found = await self._read(list(dict.fromkeys([*changed, *others])))
        free = {key: (stat.get("length") or 0) - promised[key] for key, stat in found.items()}
        for key in sorted(found, key=lambda key: found[key]["mod_rev"]):
            self._serve_blocked(key, found[key].get("type"), free)
        for waiter in arrived:
            if waiter in self._arrived:
                self._serve_arrived(waiter, found, free)

    async def _read(self, keys: list[bytes]) -> dict[bytes, Result]:
        """Return the ``stat`` of each key that exists."""
        stats: list[Result] = []
        for start in range(0, len(keys), OPERATIONS_MAX):
            part = keys[start : start + OPERATIONS_MAX]
            operations: list[Operation] = [{"op": "stat", "key": key} for key in part]
            stats += await self._backend.execute(operations, self._backend.new_context())
            self.answered = time.monotonic()
        if failure := next((stat for stat in stats if not stat["ok"]), None):
            raise error_of(failure)
        return {key: stat for key, stat in zip(keys, stats, strict=True) if stat["found"]}

    def _serve_blocked(self, key: bytes, kind: str | None, free: dict[bytes, int]) -> None:
        for waiter in self._by_key.get(key, ()):
            if free[key] <= 0:
                return
            command = waiter.command
            is_ready = waiter.is_blocked and waiter.turn is None
            if is_ready and isinstance(command, BlockingPop) and command.kind == kind:
                self._give_turn(waiter, command, key, free)

    def _serve_arrived(
        self, waiter: Waiter, found: dict[bytes, Result], free: dict[bytes, int]
    ) -> None:
        """Give a new command a turn on its first existing key, or block it if no key exists.

        If all elements of that key are promised to other commands, the command is examined again
        later.
        """
        command = waiter.command
        assert isinstance(command, BlockingPop), "other commands read by themselves"
        key = next((key for key in command.keys if key in found), None)
        if key is None:
            self.block(waiter)
            waiter.changed.set()
        elif free[key] > 0 or found[key].get("type") != command.kind:  # Its pop gets the error.
            self._give_turn(waiter, command, key, free)
        elif not waiter.was_examined:
            waiter.changed.set()
        waiter.was_examined = True

    def _give_turn(
        self, waiter: Waiter, command: BlockingPop, key: bytes, free: dict[bytes, int]
    ) -> None:
        free[key] -= command.most
        self._promised[key] += command.most
        waiter.turn = key
        waiter.changed.set()


def _ends_wait(probe: Operation, result: Result) -> bool:
    """Return whether a probe has found entries, or that the group of a consumer is gone."""
    if type(probe["action"]) is Preview:
        return bool(not result["ok"] or result["unmet"] or result["updated"])
    return bool(result.get("count"))


def _subtract(counts: Counter[bytes], key: bytes, amount: int) -> None:
    """Lower a count and drop it at zero. ``-=`` would visit every key of the counter."""
    counts[key] -= amount
    if not counts[key]:
        del counts[key]
