"""Keeps linearizable reads until their read index is known and applied (thesis §6.4)."""

from collections.abc import Callable
from itertools import filterfalse

from raftcache.node.context import NodeContext
from raftcache.node.messages.pending import (
    ClientOrigin,
    Pending,
    RequestGroup,
)
from raftcache.node.scheduler import Task
from raftcache.raft.types import Index
from raftcache.store.model.commands import Get

from .slow_reads import SlowReads
from .sole_voter import awaits_second_voter
from .watches import Watches

REPLY_BYTES_PER_TURN = 4 * 1024 * 1024
"""After replies of this size, further reads wait for the next turn."""
GETS_PER_STEP = 32
"""After this many reads of single keys the time limit of the turn is checked."""
APPLY_WAIT_MS = 50
"""How long a read waits for a follower to apply its read index, before it goes to the leader."""


class ReadQueue:
    """The waiting reads of a node. All reads of one turn share a read index round."""

    def __init__(self, node: NodeContext, watches: Watches, now_us: Callable[[], int]) -> None:
        self._node = node
        self._watches = watches
        self._budget = node.budget
        self.read = SlowReads(node, now_us).read
        self.collected: list[Pending] = []
        """The reads that wait for the next round. A read never joins a round that has begun."""
        self.rounds: list[RequestGroup] = []
        self.released: list[tuple[Index, RequestGroup, int]] = []
        """The rounds whose read index is known, and since when. Each is also in ``rounds``."""
        self.overdue_index: Index = 0
        """The highest read index that this node has not applied in time."""
        self.count = 0
        """Invariant: the number of reads in ``collected`` and ``rounds``."""
        self._is_turn_over = False
        """Whether reads that could be answered are left for the next turn."""

    def answer_at_once(self, pending: Pending, now_us: int) -> bool:
        """Answer the read of one key now, if a read lease and the limits of a turn allow that."""
        node = self._node
        query = pending.request.query
        assert query is not None, "it is a read"
        if (
            not node.raft.may_read_at_once(now_us)
            or node.store.last_applied < node.raft.state.commit_index
            or node.slow_clients
            or (node.restores_with_peers and awaits_second_voter(node))
            or node.replies.turn_bytes >= REPLY_BYTES_PER_TURN
        ):
            return False
        node.refresh_header()
        node.counters.lease_reads += 1
        node.replies.result(pending, node.store.read(query))
        return True

    def add(self, pending: Pending) -> None:
        """Queue a read, or a watch that starts at the current revision."""
        self.collected.append(pending)
        self.count += 1

    def start_round(self) -> None:
        """Ask Raft for one read index for all collected reads."""
        group = RequestGroup(self.collected, self._node.raft.current_term)
        self.collected = []
        self.rounds.append(group)
        self._node.raft.read_index(group)

    def release(self, index: Index, groups: list[RequestGroup]) -> None:
        """Record that the reads of these rounds may be answered once ``index`` is applied."""
        self.released.extend((index, group, self._node.now_ms) for group in groups)

    def take_overdue(self) -> list[Pending]:
        """Remove and return the reads that have waited too long for entries to be applied.

        Watches and the reads of other nodes stay, because they can't be forwarded.
        """
        node = self._node
        overdue: list[Pending] = []
        for index, group, since_ms in self.released:
            if node.now_ms - since_ms < APPLY_WAIT_MS:
                break
            if index > node.store.last_applied:
                self.overdue_index = max(self.overdue_index, index)
                overdue += filter(_can_be_forwarded, group.requests)
                group.requests = list(filterfalse(_can_be_forwarded, group.requests))
        self.count -= len(overdue)
        return overdue

    def take_round(self, group: RequestGroup) -> list[Pending]:
        """Remove a round, and return its reads."""
        self.rounds.remove(group)
        self.count -= len(group.requests)
        return group.requests

    def answer_released(self) -> None:
        """Answer the reads whose read index is applied."""
        self._node.refresh_header()
        self._budget.begin()
        applied = self._node.store.last_applied
        still = []
        self._is_turn_over = False
        for index, group, since_ms in self.released:
            if not group.requests:
                self.rounds.remove(group)
                continue
            if index > applied or self._is_turn_over:
                still.append((index, group, since_ms))
                continue
            left = self._answer_group(group.requests)
            self.count -= len(group.requests) - len(left)
            if left:
                group.requests = left
                still.append((index, group, since_ms))
            else:
                self.rounds.remove(group)
        self.released = still
        if still:
            self._node.scheduler.retry(Task.REPLICATE)

    def _answer_group(self, requests: list[Pending]) -> list[Pending]:
        """Answer reads up to the limits of a turn; return the remaining reads.

        Reads of clients that are behind with their replies remain too: they need less memory.
        """
        replies = self._node.replies
        slow = self._node.slow_clients
        read = self.read
        reply = replies.result
        left = []
        for position, pending in enumerate(requests, 1):
            origin = pending.origin
            if slow and type(origin) is ClientOrigin and origin.envelope[0] in slow:
                left.append(pending)
                continue
            query = pending.request.query
            watch = pending.request.watch
            if watch is not None:
                self._watches.add(pending, watch, self._node.store.store_rev + 1)
                continue
            assert query is not None, "only reads wait for a read round"
            reply(pending, read(query))
            # Reads of single keys are quick, so the clock is checked only now and then.
            is_long = type(query) is not Get or not position % GETS_PER_STEP
            if replies.turn_bytes >= REPLY_BYTES_PER_TURN or (is_long and self._budget.is_used_up):
                self._is_turn_over = True
                self._node.scheduler.wake(Task.REPLICATE)
                return left + requests[position:]
        return left

    def expire(self, now_ms: int, why: str) -> None:
        """Give up the reads whose deadline has passed during their round."""
        for group in self.rounds:
            expired = group.take_expired(now_ms)
            self.count -= len(expired)
            self._node.replies.give_up(expired, why)

    def close(self, why: str) -> list[Pending]:
        """Give up all rounds. Remove and return the collected reads."""
        while self.rounds:
            self._node.replies.give_up(self.take_round(self.rounds[0]), why)
        collected, self.collected = self.collected, []
        self.released, self.count = [], 0
        return collected


def _can_be_forwarded(pending: Pending) -> bool:
    return pending.request.watch is None and type(pending.origin) is ClientOrigin
