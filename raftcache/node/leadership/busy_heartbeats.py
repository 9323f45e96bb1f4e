"""Keeps a node in contact with its peers while one turn takes long.

A leader sends heartbeats, and a follower responses, so that the one is not replaced and does not
step down. They are sent only when the work of the turn reports progress
(``raftcache.common.process.progress``): a node that hangs is silent. No input is read meanwhile, so
nothing sees half an entry.
"""

from collections.abc import Callable

from raftcache.node.context import NodeContext
from raftcache.node.messages.outbox import Outgoing

BUSY_MS_MAX = 10_000
"""A node whose turn takes longer is too slow to lead, even if it advances."""


class BusyHeartbeats:
    """Decides when heartbeats are due. ``now_us`` reads the clock of ``node.now_ms``."""

    def __init__(self, node: NodeContext, now_us: Callable[[], int]) -> None:
        self._node = node
        self._now_us = now_us
        self._heartbeat_ms = node.raft.state.options.heartbeat_ticks * node.tick_ms
        self._due_ms = 0

    def take_due(self) -> list[Outgoing]:
        """Return the frames to send now: once per heartbeat, in turns that outlast a tick.

        Such turns count as one tick each, so Raft's own timer is late after a few of them.
        """
        node = self._node
        now_ms = self._now_us() // 1_000
        if now_ms < self._due_ms or not node.tick_ms <= now_ms - node.now_ms <= BUSY_MS_MAX:
            return []
        self._due_ms = now_ms + self._heartbeat_ms
        # Through the outbox: a heartbeat that overtook the entries in it would be rejected.
        node.outbox.add_messages(node.raft.keep_contact())
        return node.outbox.take()
