"""Estimates the memory that a command needs, before it is proposed."""

from collections.abc import Iterable
from typing import Any, Final

from ...store.commands import (
    Batch,
    Fenced,
    IdempotentBatch,
    IdempotentCommand,
    Incr,
    IncrExpiring,
    Set,
    SetExpiring,
    SetFully,
    Txn,
)
from ...store.machine import StateMachine
from ...store.session_replies import BINDER_BYTES, BOUND_BYTES

LOCK_VALUE_BYTES_MAX: Final = 1024
"""A bound key with a longer value is data, and no lock."""
_NUMBER_BYTES: Final = 20
_SETS: Final = frozenset({Set, SetExpiring, SetFully})
_STORING: Final = _SETS | {Incr, IncrExpiring}


def growth_of(command: Any, store: StateMachine) -> int:
    """Estimate how many bytes a command adds if it succeeds; negative if it frees some.

    A key that several commands write is counted several times, so the estimate is never too small.
    """
    kind = type(command)
    if kind in _SETS:
        timed = kind is not Set and command.ttl_ms is not None
        growth = _growth(store, command.key, len(command.value), timed=timed)
        if kind is SetFully and command.session is not None:
            record = store.find(command.key)
            if record is None or record.session != command.session:
                growth += BOUND_BYTES + BINDER_BYTES
        return growth
    if kind is Incr or kind is IncrExpiring:
        record = store.find(command.key)
        timed = kind is IncrExpiring if record is None else bool(record.deadline_ms)
        return _growth(store, command.key, _NUMBER_BYTES, timed=timed)
    if kind is IdempotentCommand or kind is Fenced:
        return growth_of(command.op, store)
    if kind is Batch or kind is IdempotentBatch:
        return sum([max(0, growth_of(op, store)) for op in command.ops])
    if kind is Txn:
        branches = (command.then, command.otherwise)
        return max(sum([max(0, growth_of(op, store)) for op in branch]) for branch in branches)
    return 0


def grows_by_locks_only(command: Any, store: StateMachine) -> bool:
    """Return whether a command needs memory for nothing but the keys of locks.

    These are small bound keys, and the key in which a lock with a delay names its holder.
    """
    kind = type(command)
    if kind is SetFully and command.session is not None:
        return len(command.value) <= LOCK_VALUE_BYTES_MAX
    if kind is Fenced and type(command.op) is Set and command.op.value == command.key:
        return True
    if parts := _parts_of(command):
        return all(grows_by_locks_only(part, store) for part in parts)
    return growth_of(command, store) <= 0


def stores_values(command: Any) -> bool:
    """Return whether a command may store a value, and not only read or delete."""
    return type(command) in _STORING or any(map(stores_values, _parts_of(command)))


def keys_of(commands: Iterable[Any]) -> set[bytes]:
    """Return the keys that commands read, write or have a condition on."""
    keys: set[bytes] = set()
    for command in commands:
        if hasattr(command, "key"):
            keys.add(command.key)
        if type(command) not in _SETS:
            keys |= keys_of(_parts_of(command))
    return keys


def _parts_of(command: Any) -> tuple[Any, ...]:
    """Return the operations and comparisons within a command."""
    kind = type(command)
    if kind is Batch or kind is IdempotentBatch:
        return tuple(command.ops)
    if kind is IdempotentCommand or kind is Fenced:
        return (command.op,)
    if kind is Txn:
        return (*command.compares, *command.then, *command.otherwise)
    return ()


def _growth(store: StateMachine, key: bytes, value_bytes: int, *, timed: bool) -> int:
    growth = store.record_bytes(key, value_bytes, timed=timed)
    record = store.find(key)
    if record is not None:
        growth -= store.record_bytes(key, len(record.value), timed=bool(record.deadline_ms))
    return growth
