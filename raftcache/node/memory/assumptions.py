"""Records the key sizes that the leader assumed when it checked that an entry fits in memory.

The leader admits an entry before the earlier entries are applied. For example, it assumes that
overwriting a string reuses the string's memory. But an earlier entry may evict, delete or shorten
that string, and the freed memory must not be counted twice.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property, partial

from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    RESERVING,
    Command,
    IdempotentCommand,
    Part,
    ReservingStep,
    TransactionCommit,
    TransactionReservation,
    keys_of,
)
from raftcache.store.model.records import Record


def transaction_of(command: Part) -> int | None:
    """Return the number of the large transaction for which a command reserves memory."""
    step: Part = command.op if type(command) is IdempotentCommand else command
    return step.number if isinstance(step, RESERVING) else None


def later_growth(command: Part, store: StateMachine, prefixes: tuple[bytes, ...]) -> int:
    """Return what a large transaction still needs in some databases, after it reserves a part."""
    step: Part = command.op if type(command) is IdempotentCommand else command
    if type(step) is not TransactionReservation:
        return 0
    unreserved = partial(store.keyspace.transactions.unreserved_bytes, step.number)
    return unreserved("commit", prefixes) - unreserved(step.step, prefixes)


class Assumptions:
    """Reads the store for the memory estimate of one log entry, and records the sizes it reads.

    ``chosen`` maps each key with a pending eviction to its size.
    """

    def __init__(self, store: StateMachine, chosen: Mapping[bytes, int]) -> None:
        self._store = store
        self._chosen = chosen
        self._last_applied = store.last_applied
        self._replaced: dict[bytes, int] = {}
        """The size of each string that an estimate read. Overwriting it reuses this memory."""
        self.record_bytes = store.keyspace.record_bytes
        self.commands: list[Command] = []
        """The writes that were considered for the entry."""

    @cached_property
    def keys(self) -> set[bytes]:
        """The keys that the writes use. They must not be evicted until the entry is applied."""
        return keys_of(self.commands)

    @cached_property
    def commits(self) -> list[TransactionCommit]:
        """The commits of large transactions among the writes. Their staged keys are in use too."""
        steps = [each.op if isinstance(each, IdempotentCommand) else each for each in self.commands]
        return [step for step in steps if isinstance(step, TransactionCommit)]

    def find(self, key: bytes) -> Record | None:
        """Return a key's record, or None if the key does not exist or is about to be evicted."""
        record = self._store.keyspace.get(key)
        if record is None or key in self._chosen:
            return None
        if isinstance(record.value, bytes):
            self._replaced[key] = self._store.keyspace.size_of(key, record)
        return record

    def unreserved_bytes(self, number: int, step: ReservingStep) -> int:
        """Return how much more memory a step of a large transaction takes.

        It can't reuse the memory of a staged key that is about to be evicted.
        """
        transaction = self._store.keyspace.transactions.get(number)
        staged = () if transaction is None else transaction.staged
        evicted = sum([size for key, size in self._chosen.items() if key in staged])
        return self._store.unreserved_bytes(number, step) + evicted

    def sizes_to_check(self, evicted: Iterable[bytes]) -> Iterator[tuple[bytes, int]]:
        """Yield (key, assumed size) for the keys that the entry overwrites or evicts.

        Yield nothing if no entry was applied since the estimate, because the sizes still hold.
        """
        if self._store.last_applied == self._last_applied:
            return
        yield from self._replaced.items()
        for key in evicted:
            yield key, self._chosen[key]
