"""Expires the overdue Redis keys that an entry uses; part of command version 10.

If more keys are due than one entry expires, the rest stay for a while. A write that replaced or
deleted such a key would hide its expiry from the subscribers of keyspace notifications.
"""

from collections.abc import Iterator, Sequence

from raftcache.common.process.progress import with_progress
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.model.commands import CompareRange, Part, TransactionChunk
from raftcache.store.model.records import EXPIRE
from raftcache.store.state.keyspace import NOTIFICATIONS_VERSION, Keyspace

from .database_locks import named_keys


def expire_used_keys(keyspace: Keyspace, commands: Sequence[Part]) -> int:
    """Remove the overdue Redis keys that the commands name, and return their number."""
    now_ms = keyspace.time_ms
    if keyspace.deadlines.next_ms > now_ms or keyspace.command_version < NOTIFICATIONS_VERSION:
        return 0
    overdue = {
        key
        for key in redis_keys_in(commands)
        if (record := keyspace.get(key)) is not None and 0 < record.deadline_ms <= now_ms
    }
    if overdue:
        keyspace.remove_each(sorted(overdue), EXPIRE)
    return len(overdue)


def redis_keys_in(commands: Sequence[Part]) -> Iterator[bytes]:
    """Yield the keys of Redis databases that commands or their parts name."""
    for command in with_progress(commands):
        if type(command) is CompareRange:
            continue
        if parts := command.ops if type(command) is TransactionChunk else command.parts():
            yield from redis_keys_in(parts)
        elif hasattr(command, "key"):
            yield from (key for key in named_keys(command) if key.startswith(REDIS_PREFIXES))
