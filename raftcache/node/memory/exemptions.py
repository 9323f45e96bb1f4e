"""Defines which writes need no room, so that there is a way out of a full cache or a full disk.

These are writes that store no value, writes that take a lock, claim a job or move an element, and
transactions that free at least as much as they add. In memory, the second kind is limited by the
reserve (``admission``), and a failed job may get back the state that it had before it failed.
"""

from collections.abc import Iterator
from typing import Final

from raftcache.common.formats.job_keys import DATA, JOBS, job_key, parse_key, parse_state
from raftcache.common.formats.redis_databases import NOTIFICATION_FLAGS_KEY
from raftcache.common.process.progress import with_progress
from raftcache.limits import LOCK_VALUE_BYTES_MAX
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.apply.context import REWRITTEN_BYTES_MAX
from raftcache.store.collections.actions import DELIVERIES
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    ON_COLLECTIONS,
    RESERVING,
    ClaimJob,
    CollectionMove,
    CollectionWrite,
    Copy,
    Delete,
    DeleteRange,
    DeleteUnbound,
    Fenced,
    Flush,
    Group,
    IdempotentCommand,
    Part,
    Set,
    SetWithOptions,
    Txn,
    contains,
    keys_of,
)

from .assumptions import transaction_of
from .rewrites import Rewrites

_DELETING: Final = frozenset({Delete, DeleteRange, DeleteUnbound, Flush})
_ATOMIC: Final = frozenset({Txn, Group, Copy, *ON_COLLECTIONS})


def needs_disk_space(command: Part, store: StateMachine) -> bool:
    """Return whether a write is refused while the disk has no room for the next snapshot.

    That includes a write that frees exactly as much as it adds, because it uses up the log.
    """
    if not command.stores_values() or takes_lock(command, store):
        return False
    if (number := transaction_of(command)) is not None:
        # Unlike the memory, the disk has no extra room for data that is not reserved yet.
        return bool(store.unreserved_bytes(number, "commit"))
    if (
        not is_overestimated(command, store)
        or Rewrites(command, store, []).size_bytes > REWRITTEN_BYTES_MAX
    ):
        return True
    growth, changes = store.dry_run(command)
    return growth >= 0 and bool(changes)


def takes_lock(command: Part, store: StateMachine) -> bool:
    """Return whether a command writes the key of a lock, and needs memory for nothing else.

    These are small bound keys, and the key in which a lock with a delay names its holder.
    """
    parts = list(storing_parts(command))
    others = [op for op in parts if not _is_lock(op)]
    return len(others) < len(parts) and all(op.growth(store) <= 0 for op in others)


def only_delivers(command: Part) -> bool:
    """Return whether a command stores nothing but the pending entries of consumer groups."""
    return all(
        type(op) is CollectionWrite and type(op.action) in DELIVERIES
        for op in storing_parts(command)
    )


def writes_to_redis(command: Part) -> bool:
    """Return whether a command stores a value in a Redis database, or in a large transaction."""
    return any(
        isinstance(op, RESERVING) or getattr(op, "key", b"").startswith(REDIS_PREFIXES)
        for op in storing_parts(command)
    )


def retries_jobs(command: Part, store: StateMachine) -> bool:
    """Return whether a command stores nothing but the states of jobs that exist."""
    return all(_is_state_of_job(op, store) for op in storing_parts(command))


def grows_by_deadlines_only(command: Part, store: StateMachine) -> bool:
    """Return whether none of the values that a command stores needs more memory."""
    return all(op.growth(store) <= 0 for op in storing_parts(command))


def is_overestimated(command: Part, store: StateMachine) -> bool:
    """Return whether a command may add less than its ``growth``, so that a dry run is of use."""
    if contains([command], _DELETING | _ATOMIC):
        return True
    records = filter(None, map(store.find, keys_of([command])))
    return any(not isinstance(record.value, bytes) for record in records)


def may_free(command: Part, store: StateMachine) -> bool:
    """Return whether a command deletes keys, or names a key that exists."""
    return contains([command], _DELETING) or any(map(store.find, keys_of([command])))


def certain_deletes(command: Part) -> set[bytes]:
    """Return keys that are gone if a command changes anything, whatever is applied before it."""
    while isinstance(command, (IdempotentCommand, Fenced)):
        command = command.op
    if type(command) is not Txn or command.otherwise:
        return set()
    deleted = {op.key for op in command.then if type(op) is Delete}
    return deleted - keys_of([op for op in command.then if type(op) is not Delete])


def storing_parts(command: Part) -> Iterator[Part]:
    """Yield the operations of a command that may store a value."""
    if (parts := command.parts()) and not _is_lock(command):
        for part in with_progress(parts):
            yield from storing_parts(part)
    elif command.stores_values():
        yield command


def _is_state_of_job(op: Part, store: StateMachine) -> bool:
    if type(op) is not Set or (job := parse_key(op.key)) is None:
        return False
    queue, folder, job_id = job
    is_state = folder == JOBS and parse_state(op.value) is not None
    return is_state and store.keyspace.has(job_key(queue, DATA, job_id))


def _is_lock(op: Part) -> bool:
    if type(op) in {ClaimJob, CollectionMove}:
        return True
    if type(op) is Set:  # As in Redis, a subscriber can enable its events in a full cache.
        return op.key == NOTIFICATION_FLAGS_KEY and len(op.value) <= LOCK_VALUE_BYTES_MAX
    if type(op) is SetWithOptions:
        return op.session is not None and len(op.value) <= LOCK_VALUE_BYTES_MAX
    return type(op) is Fenced and type(op.op) is Set and op.op.value == op.key
