"""Publishes the staged records of a large transaction at one revision, and then its messages."""

from ...common.progress import with_progress
from ..model.records import EXPIRE, Record, make_record
from ..state.keyspace import Keyspace
from ..state.open_transactions import STAGED_REV, OpenTransaction


def publish(keyspace: Keyspace, transaction: OpenTransaction) -> None:
    """Apply the changes of a transaction that is no longer open."""
    rev = keyspace.store_rev + 1
    keys = sorted(transaction.staged)
    keyspace.watch_tokens.remove(keys)
    keyspace.open_revision()
    for key in with_progress(keys):
        _publish_record(keyspace, key, transaction.staged[key], rev)
    keyspace.close_revision()
    for key, message in with_progress(transaction.messages):
        keyspace.remove(key, keyspace.put(key, message.value, keyspace.get(key)))


def _publish_record(keyspace: Keyspace, key: bytes, record: Record | None, rev: int) -> None:
    before = keyspace.get(key)
    if record is None:
        if before is not None:
            keyspace.remove(key, before)
    elif _has_expired(keyspace, record):
        if before is not None:
            keyspace.remove(key, before, EXPIRE)
    elif record.mod_rev != STAGED_REV and before is not None:
        keyspace.touch(key, before, record.deadline_ms, record.ttl_ms)
    else:
        create_rev = rev if before is None else min(rev, record.create_rev)
        revisions = rev, create_rev, record.key_version
        lifetime = record.deadline_ms, record.ttl_ms, record.session
        keyspace.place(key, make_record(record.value, revisions, *lifetime), before)


def _has_expired(keyspace: Keyspace, record: Record) -> bool:
    """Return whether the deadline or the session of a record has ended since the begin."""
    is_orphan = bool(record.session) and record.session not in keyspace.sessions
    return is_orphan or 0 < record.deadline_ms <= keyspace.time_ms
