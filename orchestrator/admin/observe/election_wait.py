"""Decides how long commands wait for an election.

Their usual time limits assume that an election takes about one election timeout. On slow disks or
links, elections fail until the timeouts have backed off (:mod:`raftcache.raft.election_timeout`).
So a usual limit starts again whenever a command sees an election that can succeed, unless the
command holds the cluster's lock and another command waits for it.
"""

import math
import time
from collections.abc import Callable, Iterator

from raftcache.monitoring.health.disks import STALLING_DELAY_MS
from raftcache.monitoring.health.writes import stores_votes
from raftcache.raft.election_timeout import BACKOFF_MS_MAX

from ...progress import REPORT_WAIT, Deadline, ProgressNotes
from .view import ClusterView

ELECTION_SECONDS_MAX = 60.0
"""Elections extend no wait beyond this.

If every message takes a second, an election takes about 20 s, and 35 s if votes split.
"""
SLOW_ELECTION = f"waiting: the election takes longer than usual (up to {ELECTION_SECONDS_MAX:g} s)"
_POLL_SECONDS = 0.01
_VOTE_TYPES = frozenset({"PreVote", "PreVoteResponse", "RequestVote", "RequestVoteResponse"})


def is_electing(view: ClusterView) -> bool:
    """Return whether the nodes that lack a leader could elect one.

    They must answer, reach each other, and be able to store their votes. The leader of an earlier
    term does not count, because it steps down as soon as it hears of the later term (§5.1).
    """
    diagnosis, statuses, disks = view.diagnose(), view.reported, view.disk_faults
    able = [name for name in diagnosis.can_vote if stores_votes(diagnosis.nodes[name])]
    # An injected stall is known before the node notices it.
    able = [name for name in able if disks.get(name, {}).get("delay_ms", 0) < STALLING_DELAY_MS]
    terms = {name: statuses[name].term or 0 for name in able}
    latest = max(terms.values(), default=0)
    leaderless = [name for name in able if not statuses[name].leader or terms[name] < latest]
    return diagnosis.can_elect(leaderless, diagnosis.cuts | _links_without_votes(view))


def _links_without_votes(view: ClusterView) -> set[tuple[str, str]]:
    """Return the links on which injected faults drop all votes, or let every vote come too late."""
    delays_ms = {
        (name, rule["peer"]): math.inf if rule.get("drop") == 1 else rule.get("delay_ms", 0)
        for name, status in view.reported.items()
        for rule in reversed(status.faults)  # The first matching rule applies.
        if not rule.get("types") or _VOTE_TYPES.intersection(rule["types"])
    }
    return {
        link
        for link, delay_ms in delays_ms.items()
        if delay_ms + delays_ms.get((link[1], link[0]), 0) >= BACKOFF_MS_MAX
    }


class LeaderWait:
    """A wait for a leader, or for anything that needs one.

    Args:
        seconds: how long it waits without seeing an election that can succeed.
        timeout: the time limit that the user has set, which no election extends.
        is_fixed: whether it uses the whole ``timeout`` even without an election.
        waited: how much of its time has already passed.
    """

    def __init__(
        self,
        seconds: float,
        timeout: float | None = None,
        *,
        is_fixed: bool = False,
        waited: float = 0,
    ) -> None:
        self._seconds_max = timeout or max(seconds, ELECTION_SECONDS_MAX)
        usual = min(seconds, self._seconds_max)
        self.deadline = Deadline(timeout if is_fixed else None, usual, waited)
        self._began = time.monotonic() - waited
        self._notes = ProgressNotes(REPORT_WAIT.get())

    def continues(self, view: ClusterView) -> bool:
        """Return whether there is time left, after adding time if the view shows an election."""
        if is_electing(view):
            self.deadline.extend(self._seconds_max)
        return self.deadline.left > 0

    def views(
        self, observe: Callable[[], ClusterView], *, is_reported: bool = False
    ) -> Iterator[ClusterView]:
        """Yield a view at once, and further views while the wait continues.

        An election that outlasts the usual time is reported once, unless the caller reports it.
        """
        while True:
            yield (view := observe())
            if not self.continues(view):
                return
            if not is_reported and self._waited >= self.deadline.seconds and is_electing(view):
                REPORT_WAIT.get()(SLOW_ELECTION)
                is_reported = True
            time.sleep(_POLL_SECONDS)

    def last_view(self, observe: Callable[[], ClusterView]) -> ClusterView:
        """Return the first view with a leader or without a majority, or the view at the end."""
        for view in self.views(observe, is_reported=True):
            if view.assess().leader or view.diagnose().missing_majority():
                break
            self.report(view)
        return view

    def report(self, view: ClusterView) -> None:
        """If the view has no leader and the wait continues, say now and then why."""
        if view.assess().leader or not self.continues(view):
            return
        waited = f"{self._waited:.0f} s of at most {self._seconds_max:g} s"
        self._notes.say(f"waiting for a leader ({waited}): {view.assess().summary}")

    @property
    def _waited(self) -> float:
        return time.monotonic() - self._began
