"""Makes the first snapshot of a new cluster from a saved snapshot.

The old cluster may have continued after the snapshot, and its clients may still run. Nothing that
they know, such as a session, a revision or a fence, may get another meaning in the new cluster.

The result depends on the wall clock and on chance. So it is made once, and all nodes get the same.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from random import SystemRandom
from typing import Final

import msgspec

from raftcache.common.system.clocks import since_boot_s
from raftcache.common.system.host import boot_clock_id, kernel_boot_id
from raftcache.errors import StorageError
from raftcache.limits import SESSION_NUMBER_MAX
from raftcache.store.apply.unacknowledged_pops import requeue_all
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import SkipTime
from raftcache.store.model.records import DELETE
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.snapshots.writer import SESSIONS_VERSION, SnapshotRun
from raftcache.store.state.keyspace import Keyspace
from raftcache.store.state.watch_tokens import WATCH_TOKENS_VERSION, WatchTokens

from .clock_file import ClockRecord
from .snapshot_file import SnapshotReader, naming_damage
from .snapshot_format import SnapshotTime

SLICE_BYTES: Final = 64 * 1024
"""A node loads a slice that it gets from its leader in one turn of its loop."""
KEYS_FREED_AT_ONCE: Final = 10_000
REVISION_GAP: Final = 2**40
"""More changes than a cluster makes in four months at 100,000 per second."""
BASE_REVISION_MAX: Final = 2**53 - 2**48
"""Leaves room for changes below 2**53, up to which all parsers of JSON are exact."""
SESSION_GAP_DIVISOR: Final = 1_024
"""A restore skips one to two of this many parts of the remaining session ids. A cluster needs about
two million sessions to use up one part."""

Progress = Callable[[str, float], None]
"""Receives what is being done, and the share of it that is complete."""


def base_revision(used_rev: int, now_us: int) -> int:
    """Return the revision at which a new cluster begins; the old one had reached ``used_rev``.

    This is the wall clock in microseconds, because no cluster makes a change every microsecond. If
    the clock is behind, the revision is far above ``used_rev``, and still higher at a later
    restore.

    Raises:
        StorageError: the revision would be too large.
    """
    base = now_us if now_us > used_rev else used_rev + REVISION_GAP + now_us % REVISION_GAP
    if base > BASE_REVISION_MAX:
        raise StorageError(
            f"revisions would continue at {base}, too close to their maximum of 2**53: correct the "
            "clock of this host, which is more than two centuries ahead"
        )
    return base


class RestoredSnapshot:
    """The data of a saved snapshot, in memory, as a new cluster begins with it.

    Args:
        reader: the saved snapshot. All of it is read and checked.
        keep_ttl: times to live do not count the time between the snapshot and the first start.
        on_progress: is called often, also while :meth:`slices` runs.

    Raises:
        RaftCacheError: the file is damaged or of a newer release, or the clock is far ahead.
    """

    def __init__(
        self, reader: SnapshotReader, *, keep_ttl: bool, on_progress: Progress = lambda *_: None
    ) -> None:
        self._on_progress = on_progress
        self._copies = 0
        self._size_bytes = reader.size_bytes
        self._keyspace = keyspace = load_keyspace(reader, on_progress)
        keyspace.transactions.clear()  # They lack the chunks that followed the snapshot.
        saved_keys = len(keyspace)
        ids_left = (SESSION_NUMBER_MAX - keyspace.sessions.last_id) // SESSION_GAP_DIVISOR
        end_sessions(keyspace, SystemRandom().randint(ids_left, 2 * ids_left))
        self.bound_keys = saved_keys - len(keyspace)
        """How many keys were removed with their sessions."""
        now_us = time.time_ns() // 1_000
        now_ms = now_us // 1_000
        boot_ms = int(since_boot_s() * 1_000)
        taken = reader.meta.taken
        self.warnings = _warnings(reader, keyspace, now_us, keep_ttl=keep_ttl)
        if taken is not None:
            passed_ms = 0 if keep_ttl else max(0, now_ms - taken.wall_ms)
            advance_time(keyspace, max(keyspace.time_ms, taken.cluster_ms) + passed_ms)
        wall_ms = max(now_ms, taken.wall_ms if taken else 0)
        self.clock = None if keep_ttl else _clock_record(keyspace, boot_ms, wall_ms)
        """The record by which the new nodes count the time until their first start."""
        self.expired_keys = saved_keys - self.bound_keys - len(keyspace)
        skip_revisions(keyspace, base_revision(keyspace.store_rev, now_us))
        self.meta = msgspec.structs.replace(
            reader.meta, store_rev=keyspace.store_rev, taken=SnapshotTime(now_ms, keyspace.time_ms)
        )

    def slices(self) -> Iterator[bytes]:
        """Yield the slices of the new snapshot, in the version of the saved one."""
        keyspace = self._keyspace
        run = SnapshotRun(keyspace, self.meta.last_included_index, [keyspace.digest()])
        self._copies += 1
        what = f"writing copy {self._copies} of the data"
        written_bytes = 0
        try:
            while (piece := run.next_slice(SLICE_BYTES)) is not None:
                yield piece
                written_bytes += len(piece)
                self._on_progress(what, min(1.0, written_bytes / self._size_bytes))
        finally:
            run.abort()

    def free(self) -> None:
        """Free the memory of the data, without waiting for the garbage collector."""
        self._keyspace.discarded.free()
        while not self._keyspace.free(KEYS_FREED_AT_ONCE):
            pass


def load_keyspace(reader: SnapshotReader, on_progress: Progress) -> Keyspace:
    """Read and check all data of a snapshot; raise ``RaftCacheError`` if it is damaged."""
    keyspace = load_machine(reader, partial(on_progress, "reading the snapshot")).keyspace
    while keyspace.flushed.unfinished:
        keyspace.free_flushed(KEYS_FREED_AT_ONCE)
    return keyspace


def load_machine(
    reader: SnapshotReader, on_read: Callable[[float], None], *, trusts_digests: bool = False
) -> StateMachine:
    """Feed a :class:`Restorer` with a whole file; ``on_read`` receives the share that is done."""
    restorer = Restorer(trusts_digests=trusts_digests)
    read_bytes = 0
    with naming_damage(reader.path):
        for piece in reader.slices():
            restorer.feed(piece)
            read_bytes += len(piece)
            on_read(read_bytes / reader.size_bytes)
        return StateMachine.resume(*restorer.finish())


def end_sessions(keyspace: Keyspace, ids_skipped: int) -> None:
    """End all sessions and remove their keys; no new session gets one of the next ids."""
    sessions = keyspace.sessions
    for session_id in sessions.ids():
        keys = sessions.end(session_id) or []
        requeue_all(keyspace, keys)
        keyspace.remove_each(keys, DELETE)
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
    if keyspace.command_version >= WATCH_TOKENS_VERSION:
        last = keyspace.watch_tokens.last
        keyspace.watch_tokens = WatchTokens()
        keyspace.watch_tokens.last = max(last, store_rev)


def _clock_record(keyspace: Keyspace, since_boot_ms: int, wall_ms: int) -> ClockRecord | None:
    """Relate the cluster time to these readings; None if the data is too old to count a stop."""
    if keyspace.command_version < SkipTime.since:
        return None
    clock_id, time_ms = boot_clock_id(kernel_boot_id()), keyspace.time_ms
    return ClockRecord(clock_id, since_boot_ms - time_ms, wall_ms - time_ms, 0)


def _warnings(
    reader: SnapshotReader, keyspace: Keyspace, now_us: int, *, keep_ttl: bool
) -> list[str]:
    taken = reader.meta.taken
    found = []
    if now_us <= max(reader.meta.store_rev, 1_000 * taken.wall_ms if taken else 0):
        found.append(
            "the clock of this host is behind the time of the snapshot. If it is wrong, correct "
            "it and restore again: revisions and times to live depend on it"
        )
    if taken is None and not keep_ttl and keyspace.count_keys(timed=True):
        found.append(
            "the snapshot does not say when it was taken, so keys keep the time to live that they "
            "had then"
        )
    return found
