"""Estimates the memory that a command needs, before it is proposed."""

from typing import Any, Final

from ...store.commands import Fenced, Set, SetFully
from ...store.commands import keys_of as keys_of  # noqa: PLC0414
from ...store.machine import StateMachine

LOCK_VALUE_BYTES_MAX: Final = 1024
"""A bound key with a longer value is data, and no lock."""


def growth_of(command: Any, store: StateMachine) -> int:
    """Estimate how many bytes a command adds if it succeeds; negative if it frees some."""
    return int(command.growth(store))


def grows_by_locks_only(command: Any, store: StateMachine) -> bool:
    """Return whether a command needs memory for nothing but the keys of locks.

    These are small bound keys, and the key in which a lock with a delay names its holder.
    """
    kind = type(command)
    if kind is SetFully and command.session is not None:
        return len(command.value) <= LOCK_VALUE_BYTES_MAX
    if kind is Fenced and type(command.op) is Set and command.op.value == command.key:
        return True
    if parts := command.parts():
        return all(grows_by_locks_only(part, store) for part in parts)
    return growth_of(command, store) <= 0


def stores_values(command: Any) -> bool:
    """Return whether a command may store a value, and not only read or delete."""
    return bool(command.stores_values())
