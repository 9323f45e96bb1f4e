"""Publishes a node's state and a sample of its Raft messages, while somebody subscribes to them.

They have a topic of their own (:data:`raftcache.transport.event_socket.LIVE_TOPIC`). Without
subscribers, a tick costs one check, and nothing is sampled.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from raftcache.common.text.names import in_order, name_of
from raftcache.raft.election_timeout import backed_off, backoff_factor
from raftcache.raft.state import RaftState
from raftcache.raft.types import ServerId

from .admin import rules_in_force
from .context import NodeContext
from .leadership.readiness import ReadinessTracker
from .membership.changes import membership_fields
from .monitoring.events import EventSink
from .monitoring.message_sample import MessageSample
from .scheduler import Task

STATE_MS = 100
"""How often the state is published. Messages are published at every tick."""
STATUS_MS = 1_000
"""How often all fields of ``status`` are published."""
TAIL_ENTRIES = 12
"""How many entries at the end of the log are described."""
TAIL_TERMS = 8
"""Of how many terms the first index is published."""


class LiveTopic(NamedTuple):
    """Where live events go."""

    publish: EventSink
    is_wanted: Callable[[], bool]
    """Returns whether there are subscribers."""
    now_us: Callable[[], int]
    """A monotonic clock in microseconds."""


class LiveEvents:
    """Publishes ``state``, ``messages``, and the fields that ``status`` returns."""

    def __init__(
        self,
        node: NodeContext,
        topic: LiveTopic,
        status: Callable[[], dict[str, Any]],
        readiness: ReadinessTracker,
    ) -> None:
        self._node = node
        self._publish, self._is_wanted, self._now_us = topic
        self._status = status
        self._readiness = readiness
        self._state_ms = self._status_ms = 0
        self._unheard: set[ServerId] = set()
        """The followers that this leader had not heard lately when it published its status.

        Subscribers take them for cut off, so the status is due as soon as one of them responds.
        """

    def on_tick(self) -> None:
        """Publish what is due. Begin or end the sampling of messages."""
        outbox = self._node.outbox
        if not self._is_wanted():
            outbox.sample = None
            return
        self._node.scheduler.wake_at_tick(Task.LIVE_EVENTS)
        if outbox.sample is None:
            outbox.sample = MessageSample(self._now_us)
        elif messages := outbox.sample.take():
            self._publish("messages", {"term": self._node.raft.current_term, **messages})
        now_ms = self._node.now_ms
        if now_ms >= self._state_ms + STATE_MS:
            self._state_ms = now_ms
            caught_up = self._readiness.has_caught_up
            self._publish("state", {**_state_fields(self._node), "caught_up": caught_up})
        has_heard_again = self._unheard and self._unheard - _unheard(self._node.raft.state)
        if now_ms >= self._status_ms + STATUS_MS or has_heard_again:
            self._status_ms, self._unheard = now_ms, _unheard(self._node.raft.state)
            self._publish("status", {"term": self._node.raft.current_term, **self._status()})


def _unheard(state: RaftState) -> set[ServerId]:
    """Return the followers that have not responded within an election timeout."""
    limit = state.options.election_ticks_max
    return {peer for peer, known in state.progress.items() if known.ticks_since_contact >= limit}


def _state_fields(node: NodeContext) -> dict[str, Any]:
    """Return what a picture of the cluster shows of this node."""
    state = node.raft.state
    return {
        "term": state.current_term,
        "role": state.role.value,
        "leader": name_of(state.leader_id) if state.leader_id else None,
        "voted_for": name_of(state.voted_for) if state.voted_for else None,
        "votes": in_order(name_of(voter) for voter, granted in state.votes.items() if granted),
        **membership_fields(state),
        "commit": state.commit_index,
        "applied": node.store.last_applied,
        "last_index": state.log.last_index,
        "log": _tail(state),
        "term_starts": state.log.term_starts()[-TAIL_TERMS:],
        "match": {
            name_of(peer): progress.match_index for peer, progress in sorted(state.progress.items())
        },
        "election_ms": state.election_ticks * node.tick_ms,
        "election_timeout_ms": backed_off(state, state.election_timeout_ticks) * node.tick_ms,
        "backoff": backoff_factor(state),
        "faults": rules_in_force(node),
        "disk_fault": node.disk_fault(),
    }


def _tail(state: RaftState) -> list[list[Any]]:
    """Return index, term and kind of the last entries."""
    entries = state.log.entries[-TAIL_ENTRIES:]
    return [[entry.index, entry.term, entry.kind.name.lower()] for entry in entries]
