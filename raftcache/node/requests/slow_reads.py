"""Keeps expensive reads from making a node look unavailable.

A node answers nothing else while it executes a read. The client interprets the silence as a failure
and retries, which would keep the node busy even longer. Reads therefore have a time limit, and
retries that queued up during a slow read are refused.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from raftcache.limits import READ_MS_MAX
from raftcache.node.context import NodeContext
from raftcache.store.model.commands import Group, Query
from raftcache.store.model.results import Failure, Result

SLOW_US: Final = 75_000
"""A read is slow if it takes this long, which is the minimum time before a client retries."""
COPIES_US: Final = 100_000
"""For this long after a slow read, an identical read is treated as a retry."""
OPERATION_US_MAX: Final = 500_000
"""The most time charged to one operation. A longer time means that the process was paused."""
REMEMBERED_MAX: Final = 4

_COPY: Final = Failure(
    "overloaded",
    "the same slow read has just been answered: if you need it again, retry in a moment",
    retry_after_ms=COPIES_US // 1_000,
)


class SlowReads:
    """Executes the reads of one node, with a time limit and protection against queued retries.

    Both apply only to a ``group``, because no other read is large enough to need them.
    """

    def __init__(self, node: NodeContext, now_us: Callable[[], int]) -> None:
        self._node = node
        self._now_us = now_us
        self._slow: deque[Group] = deque(maxlen=REMEMBERED_MAX)
        self._forget_at_us = 0
        self._checked_us = 0
        self._used_us = 0

    def read(self, query: Query) -> Result:
        """Return the result of a query, or a refusal that the client may retry."""
        if type(query) is not Group:
            return self._node.store.read(query)
        began_us = self._checked_us = self._now_us()
        if began_us >= self._forget_at_us:
            self._slow.clear()
        elif query in self._slow:
            return _COPY
        self._used_us = 0
        result = self._node.store.read(query, self._has_time)
        ended_us = self._now_us()
        if ended_us - began_us >= SLOW_US:
            self._slow.append(query)
            self._forget_at_us = ended_us + COPIES_US
        return result

    def _has_time(self) -> bool:
        before_us, self._checked_us = self._checked_us, self._now_us()
        self._used_us += min(self._checked_us - before_us, OPERATION_US_MAX)
        return self._used_us < READ_MS_MAX * 1_000
