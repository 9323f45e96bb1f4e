"""Restarts the TTL of keys with a sliding TTL when they are read.

- A read never waits for this. The leader proposes the refreshed keys once for each turn, and one
  entry at a time unless a key is about to expire. Followers report their reads to the leader once
  for each turn.
- The entry has a time from after the reads, but from before the first deadline of their keys. A key
  that was read therefore stays alive, even if its TTL has ended during a pause of the leader.
- A key is reported at most once in a tenth of its TTL. It may therefore expire that much too early
  after its last read, and a key that is read all the time costs ten commands in the time of its
  TTL.
"""

from typing import Final

from raftcache.node.context import NodeContext
from raftcache.node.scheduler import Task
from raftcache.protocol.peer import KeysRead
from raftcache.raft.types import Index, Term
from raftcache.store.model.commands import Touch
from raftcache.store.model.records import NEVER, Record

from .cluster_clock import ClusterTime

WAITING_MAX: Final = 10_000
"""How many keys may wait to be reported. Others are reported after their next read."""
REPORTED_MAX: Final = 50_000
"""For how many keys the time of the last report is known. Others may be reported too often."""
TOUCHES_MAX: Final = 1_000
"""How many keys one entry or one frame reports."""


class TtlRefresher:
    """The reads of keys with a sliding TTL on this node, until they are in the log."""

    def __init__(self, node: NodeContext, time: ClusterTime) -> None:
        self._node = node
        self._time = time
        self._waiting: dict[bytes, int] = {}
        """The keys to report, with their ``mod_rev``."""
        self._reported_ms: dict[bytes, int] = {}
        """When each key was last reported, in cluster time."""
        self._urgent_ms = NEVER
        """The cluster time at which a waiting key has only half of its TTL left."""
        self._deadline_ms = NEVER
        """The first deadline of a waiting key."""
        self._proposed: tuple[Term, Index] = (0, 0)

    def on_read(self, key: bytes, record: Record, now_ms: int) -> None:
        """Record that a key with a sliding TTL was read. ``now_ms`` is cluster time."""
        tenth_ms = record.ttl_ms // 10
        if now_ms - (record.deadline_ms - record.ttl_ms) < tenth_ms:
            return
        reported_ms = self._reported_ms.get(key)
        if reported_ms is not None and now_ms - reported_ms < tenth_ms:
            return
        if len(self._waiting) < WAITING_MAX:
            self._waiting[key] = record.mod_rev
            self._node.scheduler.wake(Task.TTL_REFRESH)
            self._urgent_ms = min(self._urgent_ms, record.deadline_ms - record.ttl_ms // 2)
            self._deadline_ms = min(self._deadline_ms, record.deadline_ms)
            if len(self._reported_ms) >= REPORTED_MAX:
                self._reported_ms.clear()
            self._reported_ms[key] = now_ms

    def on_turn(self) -> None:
        """Propose the refreshed keys, or report them to the leader.

        Call it before time is advanced.

        Without a leader they are dropped: no time passes then.
        """
        if not self._waiting:
            return
        raft = self._node.raft
        leader = raft.state.leader_id
        if raft.is_leader:
            if self._time.is_active() and self._may_propose():
                self._time.advance(until_ms=self._deadline_ms - 1)
                touches = [Touch(key, mod_rev) for key, mod_rev in self._take()]
                self._proposed = (raft.current_term, self._time.propose(touches))
        elif leader is not None:
            keys_read = KeysRead([key for key, _ in self._take()])
            self._node.outbox.frame(leader).keys_read.append(keys_read)
        else:
            self._take()
        if self._waiting:
            self._node.scheduler.retry(Task.TTL_REFRESH)

    def _may_propose(self) -> bool:
        node = self._node
        term, index = self._proposed
        is_pending = term == node.raft.current_term and index > node.store.last_applied
        if is_pending and self._time.now_ms < self._urgent_ms:
            return False
        return node.raft.accepts_proposals and node.has_room

    def _take(self) -> list[tuple[bytes, int]]:
        waiting = list(self._waiting.items())
        self._waiting = dict(waiting[TOUCHES_MAX:])
        if not self._waiting:
            self._urgent_ms = self._deadline_ms = NEVER
        return waiting[:TOUCHES_MAX]
