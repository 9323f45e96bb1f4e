"""The real time of the cluster: its cluster time, plus all the time for which that has stood still.

The leader sends both parts. Each node relates their sum to the clocks of its own host, and stores
that relation, so it can tell the real time without a leader, and after a restart (``clock_gap``).

The relation changes only when the cluster time stands still, a clock drifts, or the wall clock is
set. A change is written before the log entries that follow it. So a node that has an entry never
counts time from before that entry towards the entry's times to live.
"""

import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from raftcache.node.context import NodeContext
from raftcache.node.interfaces import OpenedState
from raftcache.storage.clock_file import CLOCK_NAME, ClockFile, ClockRecord

TOLERANCE_MS: Final = 100
"""Smaller changes are neither sent nor stored."""
SAMPLE_MS: Final = 1_000
SAMPLES: Final = 10
"""A follower compares its clock with this many frames, and trusts the least delayed frame."""
RETRY_MS: Final = 10_000

_log = logging.getLogger("raftcache.node")


class HostClocks(NamedTuple):
    """The clocks of a host, in seconds."""

    boot_id: str
    """Is equal for two processes only if they share ``since_boot``."""
    since_boot: Callable[[], float]
    """Counts sleep, and has no steps."""
    wall: Callable[[], float]


class RealTime:
    """The real time of the cluster, as the clocks of this host measure it."""

    def __init__(self, node: NodeContext, clocks: HostClocks, opened: OpenedState) -> None:
        self._node = node
        self._clocks = clocks
        self._has_disk = opened.wal is not None
        self._file = ClockFile(opened.files, opened.directory, opened.recovered.identity)
        self._stored = self._file.read() if self._has_disk else None
        self._has_failed = False
        """Whether the last write has failed. The thread of the log sets it."""
        self._retry_ms = 0
        self.origin_ms: int | None = None
        """The time since boot at the real time 0; None: this process has not learned the time."""
        self.stopped_ms = self._stored.stopped_ms if self._stored else 0
        """For how long the cluster time has stood still in total."""
        self._origins: deque[int] = deque(maxlen=SAMPLES)
        self._sampled_ms = 0
        self._next_sample_ms = 0

    def since_boot_ms(self) -> int:
        """Read the clock that counts sleep."""
        return int(self._clocks.since_boot() * 1_000)

    def now_ms(self) -> int | None:
        """Return the real time, if this node knows it."""
        if self.origin_ms is not None:
            return self.since_boot_ms() - self.origin_ms
        if self._stored is None:
            return None
        return self._stored.real_ms(self._clocks.boot_id, self.since_boot_ms(), self._wall_ms())

    def lead(self, time_ms: int, real_ms: int, since_boot_ms: int) -> None:
        """Define, as the leader, that these three times coincide, and announce the result."""
        self.stopped_ms = max(self.stopped_ms, real_ms - time_ms)
        self.origin_ms = since_boot_ms - time_ms - self.stopped_ms
        self._node.outbox.set_time(time_ms, self.stopped_ms)
        self.store_if_changed()

    def follow(self, time_ms: int, stopped_ms: int, *, is_new_term: bool) -> None:
        """Take the times in a frame of the leader.

        Frames that have waited during a pause arrive in a burst, and count as one sample.
        """
        if is_new_term or self.origin_ms is None:
            self._origins.clear()
            self.stopped_ms = stopped_ms
        elif time_ms < self._next_sample_ms and stopped_ms <= self.stopped_ms:
            return
        now_ms = self.since_boot_ms()
        origin_ms = now_ms - time_ms - stopped_ms
        if self._origins and now_ms - self._sampled_ms < SAMPLE_MS // 2:
            origin_ms = min(origin_ms, self._origins.pop())
        else:
            self._sampled_ms = now_ms
        self._origins.append(origin_ms)
        self._next_sample_ms = time_ms + SAMPLE_MS
        self.origin_ms = min(self._origins)
        self.stopped_ms = max(self.stopped_ms, stopped_ms)
        self.store_if_changed()

    def store_if_changed(self) -> None:
        """Write the file if it is outdated, for example after a step of the wall clock."""
        node = self._node
        if self.origin_ms is None or not self._has_disk:
            return
        if node.has_lost_files:
            self._stored = None
            return
        # In this order, a pause between the two readings can only make keys late.
        real_ms = self.since_boot_ms() - self.origin_ms
        wall_origin_ms = self._wall_ms() - real_ms
        record = ClockRecord(self._clocks.boot_id, self.origin_ms, wall_origin_ms, self.stopped_ms)
        is_retry_due = self._has_failed and node.now_ms >= self._retry_ms
        if self._stored is None or _differ(self._stored, record) or is_retry_due:
            self._stored = record
            self._retry_ms = node.now_ms + RETRY_MS
            node.storage.run(partial(self._write, record))

    def _write(self, record: ClockRecord) -> None:
        has_failed = not self._file.write(record)
        if has_failed and not self._has_failed:
            _log.warning(
                "%s can't write its file `%s`, and keeps trying: until then, keys may not age "
                "while the cluster is stopped",
                *(self._node.info.node_id, CLOCK_NAME),
            )
        self._has_failed = has_failed

    def _wall_ms(self) -> int:
        return int(self._clocks.wall() * 1_000)


def _differ(old: ClockRecord, new: ClockRecord) -> bool:
    boot_ms = abs(new.boot_origin_ms - old.boot_origin_ms)
    wall_ms = abs(new.wall_origin_ms - old.wall_origin_ms)
    stopped_ms = abs(new.stopped_ms - old.stopped_ms)
    return old.boot_id != new.boot_id or max(boot_ms, wall_ms) + stopped_ms > TOLERANCE_MS
