"""Tracks the progress of nodes that start or join the cluster.

Such a node may have to receive and load a snapshot, and then applies its log.
"""

import re
import time
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from raftcache.common.system.process_state import age_seconds
from raftcache.common.text.program import PROGRAM
from raftcache.status import Status

from ...progress import Deadline, ProgressNotes
from ...units import format_size
from .view import ClusterView, NodeView

UPDATE_SECONDS: Final = 1.0
STARTING_SECONDS: Final = 30.0
"""How long a new process may need for its first answer on a busy host."""
STALLED_SECONDS: Final = 10.0
"""How long to wait without progress if an injected fault may be blocking the nodes."""
_RESTORED: Final = re.compile(r"restored (\d+) % of the snapshot$")
"""What a node writes to its log before it can answer requests."""
_APPLYING: Final = "applying"
_WITHOUT_ANSWER: Final = {
    **{state: f"is {state}" for state in ("starting", "paused", "stopped", "down")},
    "killed": "was killed",
    "crashing": "keeps crashing",
    "crashed": "has crashed",
}
_DONE: Final = {"receiving": "received", "loading": "loaded"}


class _Phase(NamedTuple):
    """What a node does to catch up."""

    name: str
    done: int
    """A number that rises while the phase advances."""
    words: str


class StartProgress:
    """Reports the progress of nodes that are not ready, and extends a deadline while there is any.

    Args:
        deadline: is told about progress.
        notify: receives a line about the progress from time to time, and the injected faults.
        last_log_lines: returns the last log line of a node, if it can be read.
        has_timed_faults: returns whether an injected fault is going to end by itself.
    """

    def __init__(
        self,
        deadline: Deadline,
        notify: Callable[[str], None],
        last_log_lines: Callable[[str], list[str]] = lambda _: [],
        has_timed_faults: Callable[[], bool] = lambda: False,
    ) -> None:
        self._has_timed_faults = has_timed_faults
        self._last_log_lines = last_log_lines
        self._deadline = deadline
        self._notify = notify
        self._named_faults = ""
        self._stall = Deadline(None, STALLED_SECONDS)
        self.is_stalled = False
        """Whether an injected fault has stopped the progress, so that waiting is of no use."""
        self._notes = ProgressNotes(notify)
        self._next_update = time.monotonic() + UPDATE_SECONDS
        self._farthest: dict[str, dict[str, int]] = {}
        """By node and step. A node that begins a step again, for example after a crash, makes no
        progress until it is farther than before."""

    @property
    def is_due(self) -> bool:
        """Whether :meth:`update` would look at the nodes."""
        return time.monotonic() >= self._next_update

    def update(self, view: ClusterView, names: Collection[str]) -> None:
        """Record and report the progress of the nodes in ``names``, which are not ready yet."""
        if not self.is_due:
            return
        self._next_update = time.monotonic() + UPDATE_SECONDS
        lines = []
        for node in (node for node in view.nodes if node.name in names):
            step = self._step_of(node, view)
            farthest = self._farthest.setdefault(node.name, {})
            if step.done > farthest.get(step.name, 0):
                if step.name == _APPLYING:
                    farthest.clear()  # It may need another snapshot.
                farthest[step.name] = step.done
                self._deadline.on_progress()
                self._stall.on_progress()
            lines.append(f"{node.name} {step.words}")
        is_blocked = view.is_stalled(names) and not self._has_timed_faults()
        if not is_blocked:
            self._stall.on_progress()
        self.is_stalled = is_blocked and self._stall.has_passed
        if lines:
            self._name_faults(view)
            self._notes.say("waiting: " + ", ".join(lines))

    def _name_faults(self, view: ClusterView) -> None:
        """Report the injected faults, unless they were reported before."""
        faults = view.describe_faults()
        if faults and faults != self._named_faults:
            self._named_faults = faults
            self._notify(f"{faults}\n  {PROGRAM} heal   ends them")

    def _step_of(self, node: NodeView, view: ClusterView) -> _Phase:
        if node.applied is not None and node.reported.requests_wait_for == "expiry":
            keys = node.reported.sizes.keys
            words = f"removes expired keys ({keys:,} still stored)"
            return _Phase("expiring", node.applied, words if keys else "takes over as the leader")
        if node.applied is not None:
            return _transfer(node, view) or _applying(node.applied, view)
        found = [_RESTORED.search(line) for line in self._last_log_lines(node.name)]
        done = max((int(match[1]) for match in found if match), default=0)
        words = _WITHOUT_ANSWER.get(node.state, "does not answer")
        if done and node.has_process:
            words = f"has restored {done} % of its snapshot"
        elif node.state == "silent" and self._is_new(node):
            words = "is starting"
        return _Phase("starting", done, words)

    def _is_new(self, node: NodeView) -> bool:
        """Return whether a node was started recently, and has shown no progress yet.

        supervisord reports a process as starting only during its first second.
        """
        age = None if node.pid is None else age_seconds(node.pid)
        return age is not None and age < STARTING_SECONDS and not self._farthest.get(node.name)


def _transfer(node: NodeView, view: ClusterView) -> _Phase | None:
    """Return how far a node is with the snapshot of its leader; None: it needs none."""
    own = node.reported.snapshot_progress
    if own and own.size_bytes and own.step in _DONE:
        share = f"{100 * own.bytes // own.size_bytes} %"
        return _Phase(own.step, own.bytes, f"has {_DONE[own.step]} {share} of a snapshot")
    leader = view.reported.get(view.leader or "", Status())
    written = leader.snapshot_progress
    states = {peer.state for peer in leader.peers if peer.id == node.name}
    if written and "snapshot" in states:
        words = f"waits for a snapshot, of which {view.leader} has written"
        return _Phase("waiting", written.bytes, f"{words} {format_size(written.bytes)}")
    return None


def _applying(applied: int, view: ClusterView) -> _Phase:
    last = max(node.commit or 0 for node in view.nodes)
    words = f"has applied {applied:,} of {last:,} log entries" if last else "waits for a leader"
    return _Phase(_APPLYING, applied + 1, words)  # To answer at all is progress, too.
