"""Tells ``inspect`` for how long locks have been held.

A client acquires a lock when it creates its key or, if it has to wait, when the last key ahead of
it in the lock's queue is deleted.
"""

from collections import defaultdict
from itertools import islice
from typing import Final

from raftcache.common.formats.inspect_replies import LOCK_KEY, LOCK_KINDS, LockHolder
from raftcache.store.model.records import SET, Change, Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

KEYS_MAX: Final = 1_000
"""How many keys of each kind of lock are examined."""
CHANGES_MAX: Final = 20_000
"""How many of the last changes are searched for deletions. That takes a few milliseconds."""


def lock_holders(keyspace: Keyspace, namespace: bytes, time_ms: int) -> list[LockHolder]:
    """Return the oldest holder of each lock, semaphore and election in a namespace."""
    return [
        holder for kind in LOCK_KINDS for holder in _holders(keyspace, namespace, kind, time_ms)
    ]


def _holders(keyspace: Keyspace, namespace: bytes, kind: bytes, time_ms: int) -> list[LockHolder]:
    def age_ms(rev: int | None) -> int | None:
        made_ms = None if rev is None else keyspace.times.time_of(rev)
        return None if made_ms is None else max(0, time_ms - made_ms)

    prefix = namespace + kind + b"/"
    span = Span(prefix, prefix_end(prefix))
    created: defaultdict[bytes, list[int]] = defaultdict(list)
    for key in islice(keyspace.keys_in(span), KEYS_MAX):
        if LOCK_KEY.match(key, len(namespace)) and (record := keyspace.get(key)):
            created[_folder(key)].append(record.create_rev)
    firsts = {folder: min(revs) for folder, revs in created.items()}
    last_rev = keyspace.store_rev
    oldest_rev = max(keyspace.changed_keys.oldest_rev or last_rev + 1, last_rev - CHANGES_MAX)
    from_rev = min((rev for rev in firsts.values() if rev >= oldest_rev), default=last_rev + 1)
    changes: defaultdict[bytes, list[Change]] = defaultdict(list)
    for change in keyspace.changed_keys.find(span, from_rev, last_rev) or ():
        changes[_folder(change.key)].append(change)
    holders = []
    for folder, rev in firsts.items():
        held_rev = _held_from(rev, changes[folder], kind) if rev >= from_rev else None
        holders.append(LockHolder(rev, age_ms(rev), age_ms(held_rev)))
    return holders


def _folder(key: bytes) -> bytes:
    return key.rpartition(b"/")[0]


def _held_from(create_rev: int, changes: list[Change], kind: bytes) -> int | None:
    """Return the revision at which a key acquired the lock, given the changes in its queue."""
    since = [change for change in changes if change.rev >= create_rev]
    deletions = [change for change in since if change.kind != SET]
    if kind == b"semaphore" and deletions:
        return None  # Only clients know the semaphore's size, and so which deletion freed a slot.
    later = {change.key for change in since if change.kind == SET}
    return max((change.rev for change in deletions if change.key not in later), default=create_rev)
