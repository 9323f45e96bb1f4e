"""Drops forwarded requests that arrived before, so that none is executed twice.

The node that forwards a request numbers it: the upper bits are random for each process, the lower
32 bits count. The highest number seen, and the lower ones that have not arrived yet, are therefore
enough to recognise a duplicate.
"""

from raftcache.raft.types import ServerId

COUNT_BITS = 32
PROCESS_BITS = 31
PROCESSES_MAX = 64
"""How many processes of other nodes are remembered, the most recent ones. A cluster has far fewer
nodes, so the others have ended."""
OVERTAKEN_MAX = 1_000
"""How many numbers may arrive out of order. Older ones count as duplicates."""


class DuplicateFilter:
    """Remembers which numbers have arrived. Doubtful ones count as duplicates."""

    def __init__(self) -> None:
        self._seen: dict[tuple[ServerId, int], tuple[int, set[int]]] = {}
        """The highest number of each process, and the lower ones that have not arrived yet. The
        most recent process is last."""

    def is_new(self, source: ServerId, number: int) -> bool:
        """Record this number; return whether it arrived for the first time."""
        process, count = number >> COUNT_BITS, number & (2**COUNT_BITS - 1)
        highest, overtaken = self._seen.pop((source, process), (0, set()))
        is_new = count > highest or count in overtaken
        overtaken.discard(count)
        if count > highest + 1:
            first = count - OVERTAKEN_MAX
            overtaken = {late for late in overtaken if late >= first}
            overtaken.update(range(max(highest + 1, first), count))
        self._seen[source, process] = (max(highest, count), overtaken)
        if len(self._seen) > PROCESSES_MAX:
            del self._seen[next(iter(self._seen))]
        return is_new
