"""Watches a cluster to tell the nodes that are stuck from the nodes that are only slow."""

import time
from collections.abc import Callable

from raftcache.monitoring.health.observations import SILENT

from ....admin.observe.start_progress import UPDATE_SECONDS, StartProgress
from ....admin.observe.view import ANSWER_SECONDS, ClusterView, NodeView
from ....progress import Deadline
from ...access import LocalAccess, observe_once
from ...folder.paths import Paths
from ...folder.state import ClusterState
from .inputs import Observed

STUCK_SECONDS = 5.0
"""How long a node may show no progress, in addition to two election timeouts."""
SILENT_SECONDS = 30.0
"""Further time for a node that does not answer, because it reports nothing while it reads its log.
"""


class StuckNodes:
    """Compares the nodes once a second. ``notify`` receives lines about their progress."""

    def __init__(
        self, paths: Paths, state: ClusterState, seen: Observed, notify: Callable[[str], None]
    ) -> None:
        self._paths, self._state = paths, state
        timeouts_ms = [settings.election_timeout_max_ms for settings in seen.node_settings.values()]
        self.seconds = STUCK_SECONDS + 2 * max(timeouts_ms, default=0) / 1_000
        self._serving = Deadline(None, self.seconds)
        self._deadlines = {node.name: Deadline(None, self.seconds) for node in state.nodes}
        log_lines = LocalAccess(paths).last_log_lines
        self._progress = {
            name: StartProgress(deadline, lambda _: None, log_lines)
            for name, deadline in self._deadlines.items()
        }
        self._notes = StartProgress(Deadline(None, self.seconds), notify, log_lines)
        self._have_answered: set[str] = set()
        self._had_new_leader = False
        self.stuck: list[str] = []
        self.is_serving = True
        self.is_decided = False
        """Whether each node is ready or stuck, so that a longer look would tell nothing new."""

    def look(self) -> ClusterView:
        """Watch for a second, update the attributes, and return the latest view."""
        before = observe_once(self._paths, self._state, ANSWER_SECONDS)
        time.sleep(UPDATE_SECONDS)
        view = observe_once(self._paths, self._state, ANSWER_SECONDS)
        serves = _serves(before, view)
        if serves:
            self._serving.on_progress()
        ready = [node.name for node in view.nodes if serves and node.state == "ready"]
        late = [name for name in self._deadlines if name not in ready]
        for name, deadline in self._deadlines.items():
            # After a node's first answer, an election may need all the time again.
            if name in ready or name in view.statuses.keys() - self._have_answered:
                deadline.on_progress()
            elif not _only_follows_elections(view.node(name), before, view):
                self._progress[name].update(view, [name])
        self._have_answered.update(view.statuses)
        self._notes.update(view, late)
        stuck = [name for name in late if self._is_overdue(view.node(name))]
        self.is_serving = not self._serving.has_passed
        has_new_leader = view.leader is not None and not _leader_lasts(before, view)
        may_last = has_new_leader and not self._had_new_leader  # The next look tells.
        self._had_new_leader = has_new_leader
        self.is_decided = stuck == late and serves == self.is_serving and not may_last
        if view.obstacle():  # The nodes that answer lack a majority, and no restart changes that.
            stuck = [name for name in stuck if name not in view.statuses]
        if disks := view.disk_faults:  # No edit cures an injected fault.
            stuck = [name for name in stuck if serves and name not in disks]
        # Without a leader, the other nodes may just be waiting for a node that makes progress.
        self.stuck = stuck if serves or self.is_decided else []
        return view

    def ignore(self, name: str) -> None:
        """Stop watching a node, because it was restarted."""
        del self._deadlines[name]

    def _is_overdue(self, node: NodeView) -> bool:
        extra_seconds = SILENT_SECONDS if node.state in {"starting", SILENT} else 0
        return self._deadlines[node.name].left + extra_seconds < 0


def _leader_lasts(before: ClusterView, view: ClusterView) -> bool:
    return view.leader is not None and (view.leader, view.term) == (before.leader, before.term)


def _serves(before: ClusterView, view: ClusterView) -> bool:
    """Return whether one leader was ready all the time, and committed entries if it had any."""
    if view.leader is None or not _leader_lasts(before, view):
        return False
    earlier, leader = before.reported[view.leader], view.node(view.leader)
    has_committed = (leader.commit or 0) >= min(earlier.last_index, (earlier.commit or 0) + 1)
    return has_committed and leader.state == "ready"


def _only_follows_elections(node: NodeView, before: ClusterView, view: ClusterView) -> bool:
    """Return whether a node only seems to make progress, because the leader keeps changing.

    Each new leader appends an entry (§8), so the applied index rises even in a stuck cluster. A
    node that works through a backlog or a snapshot makes real progress.
    """
    if node.applied is None or node.reported.snapshot_progress or _leader_lasts(before, view):
        return False
    return node.applied >= max(other.commit or 0 for other in before.nodes)
