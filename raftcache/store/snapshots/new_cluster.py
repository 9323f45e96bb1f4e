"""Turns the saved state of one cluster into the first state of another.

The old cluster may have continued after the snapshot, and its clients may still run. Nothing that
they know, such as a session, a revision or a fence, may get another meaning in the new cluster.
"""

from ..keyspace import Keyspace
from ..marks import MARKS_VERSION, Marks
from ..records import DELETE
from .writer import SESSIONS_VERSION


def end_sessions(keyspace: Keyspace, ids_skipped: int) -> None:
    """End all sessions and remove their keys; no new session gets one of the next ids."""
    sessions = keyspace.sessions
    for session_id in sessions.ids():
        keyspace.remove_each(sessions.end(session_id) or [], DELETE)
    if keyspace.command_version >= SESSIONS_VERSION:
        sessions.last_id += ids_skipped


def advance_time(keyspace: Keyspace, time_ms: int) -> None:
    """Let the cluster time pass until ``time_ms``, and remove all keys that are due by then."""
    if keyspace.command_version > 1:  # The first version has no time, and no deadlines.
        keyspace.time_ms = max(keyspace.time_ms, time_ms)
        keyspace.expire(len(keyspace))


def skip_revisions(keyspace: Keyspace, store_rev: int) -> None:
    """Continue at ``store_rev``, without a history or marks. New marks begin there too."""
    assert store_rev >= keyspace.store_rev, "revisions never fall"
    keyspace.forget(keyspace.store_rev)
    keyspace.store_rev = keyspace.oldest_rev = store_rev
    if keyspace.command_version >= MARKS_VERSION:
        last, keyspace.marks = keyspace.marks.last, Marks()
        keyspace.marks.last = max(last, store_rev)
