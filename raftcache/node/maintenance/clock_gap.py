"""Measures a gap: a period in which the cluster time has not run, and that keys may have to count.

The leader asks all members for the real time (``real_time``), and takes the latest time that a
majority has reached. So a minority of wrong clocks expires nothing. That majority also includes a
node with each committed entry (§5.4.1), which knows how long the time had stood still before it.
"""

from typing import Final

from raftcache.node.context import NodeContext
from raftcache.protocol.peer import ClockQuery, ClockReport
from raftcache.raft.configuration import committed_index, has_quorum
from raftcache.raft.types import ServerId

from .real_time import TOLERANCE_MS, RealTime

LONG_OUTAGE_MS: Final = 60_000
"""Keys do not age during a shorter outage, provided that a node has kept running."""
MARGIN_MS: Final = 3 * TOLERANCE_MS
"""Is deducted from a gap, for changes that were not sent or not stored, and for drift."""
WAIT_MS: Final = 500
"""How long to wait for the members beyond a majority. One of them may have kept running."""
DISAGREEMENT_MS: Final = 3_000
DISAGREEMENT_WAIT_MS: Final = 1_500
"""The same if the reports differ by more than ``DISAGREEMENT_MS``, so another report may decide."""


class ClockGap:
    """One measurement by a leader whose cluster time stands at ``time_ms``."""

    def __init__(self, node: NodeContext, real: RealTime, time_ms: int) -> None:
        self._node = node
        self._real = real
        self._time_ms = time_ms
        self.query = ClockQuery(node.raft.current_term, real.since_boot_ms())
        self._next_query_ms = 0
        self._reported: set[ServerId] = set()
        self._origins_ms: dict[ServerId, int] = {}
        """The leader's time since boot at the real time 0, according to each member."""
        self._stopped_ms = 0
        self._heard_ms: int | None = None
        """The latest cluster time of the nodes that have kept running; None: no node has."""

    def ask(self) -> None:
        """Ask the members that have not reported, once in a heartbeat interval."""
        node = self._node
        if node.now_ms >= self._next_query_ms:
            heartbeat_ms = node.raft.state.options.heartbeat_ticks * node.tick_ms
            self._next_query_ms = node.now_ms + heartbeat_ms
            for member in self._missing():
                node.outbox.frame(member).clock_queries.append(self.query)

    def on_report(self, source: ServerId, report: ClockReport) -> None:
        """Take the report of a member. Its delay can only make the gap shorter."""
        if report.query != self.query or source in self._reported:
            return
        self._reported.add(source)
        self._stopped_ms = max(self._stopped_ms, report.stopped_ms)
        if report.real_ms is not None:
            self._origins_ms[source] = self._real.since_boot_ms() - report.real_ms
        if report.heard_ms is not None:
            self._heard_ms = max(self._heard_ms or self._time_ms, report.heard_ms)

    @property
    def is_measured(self) -> bool:
        """Whether a majority has reported, and no further report is worth waiting for."""
        if not has_quorum(self._node.raft.state.configuration, self._reported.__contains__):
            return False
        if not self._missing() or self._is_short_outage(self.latest_real_ms()):
            return True
        waited_ms = self._real.since_boot_ms() - self.query.since_boot_ms
        return waited_ms >= (WAIT_MS if self.is_agreed else DISAGREEMENT_WAIT_MS)

    @property
    def is_agreed(self) -> bool:
        """Whether a majority has about the latest time that was reported so far."""
        return self.latest_real_ms() - self._agreed_real_ms() <= DISAGREEMENT_MS

    @property
    def start_ms(self) -> int:
        """The latest cluster time that is known to have passed before the gap."""
        return self._heard_ms or self._time_ms

    def end_ms(self) -> int:
        """Return the cluster time with which the cluster would continue now."""
        real_ms = self._agreed_real_ms()
        time_ms = real_ms - self._stopped_ms - MARGIN_MS
        if self._heard_ms is not None and self._is_short_outage(real_ms):
            return min(time_ms, self._heard_ms)
        return time_ms

    def latest_real_ms(self) -> int:
        """Return the real time by the clock that is furthest ahead.

        The cluster continues with it, so the rejected part of a gap counts as stopped time, and
        can't be added to the age of later keys.
        """
        return max(map(self._real_ms_of, self._reported))

    def _agreed_real_ms(self) -> int:
        # As for the commit index, the result is the highest number that a majority reaches.
        return committed_index(self._node.raft.state.configuration, self._real_ms_of)

    def _real_ms_of(self, member: ServerId) -> int:
        origin_ms = self._origins_ms.get(member)
        measured_ms = 0 if origin_ms is None else self._real.since_boot_ms() - origin_ms
        return max(measured_ms, self._time_ms + self._stopped_ms)

    def _is_short_outage(self, real_ms: int) -> bool:
        if self._heard_ms is None:
            return False
        return real_ms - self._stopped_ms - self._heard_ms < LONG_OUTAGE_MS

    def _missing(self) -> list[ServerId]:
        members = self._node.raft.state.configuration.everyone()
        return [member for member in members if member not in self._reported]
