"""Transfers the leadership on request (``leader_transfer``), and replies how that ended.

A transfer that can't succeed is refused before anything happens. Proposals wait for at most one
election timeout (``raft/transfer.py``). The reply is sent when another node leads, or when this
node accepts proposals again. In the second case nothing has changed, unless the target was asked to
campaign: that message may be lost or late, so the outcome is unknown.
"""

from raftcache.common.text.names import name_of
from raftcache.errors import with_outcome
from raftcache.node.context import NodeContext
from raftcache.node.messages.pending import Pending
from raftcache.node.messages.replies import UNKNOWN
from raftcache.node.scheduler import Task
from raftcache.raft import transfer
from raftcache.raft.state import ProgressState
from raftcache.raft.types import ServerId, Term

LAG_ENTRIES_MAX = 1_000
"""A target that lacks more entries could not catch up within an election timeout."""


class Transfers:
    """Handles one transfer at a time."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._waiting: tuple[Pending, ServerId, Term] | None = None

    def start(self, pending: Pending) -> None:
        """Start a transfer, or refuse it. This node must be the leader."""
        node = self._node
        state = node.raft.state
        if not node.raft.accepts_proposals or self._waiting is not None:
            self._refuse(pending, "another leadership transfer is in progress: try again later")
            return
        target = transfer.best_target(state)
        if (wanted := pending.request.arguments.get("to")) is not None:
            known = [member for member in state.configuration.members if member.node_id == wanted]
            target = known[-1].server_id if known else None
            if target is None or target == node.server_id:
                what = "is already the leader" if known else "is not a member of this cluster"
                node.replies.refuse(pending, "bad_request", f"`to`: {wanted!r} {what}")
                return
        objection = "no other voter is connected and caught up"
        if target is not None:
            objection = self._objection(target)
        if target is None or objection:
            self._refuse(pending, f"{objection}: try again later")
            return
        node.raft.transfer_leadership(target)
        self._waiting = (pending, target, state.current_term)
        node.scheduler.wake(Task.TRANSFER)

    def update(self) -> None:
        """Reply if the transfer has ended. Call it after Raft has processed its input."""
        if self._waiting is None:
            return
        node = self._node
        node.scheduler.retry(Task.TRANSFER)
        pending, target, term = self._waiting
        state = node.raft.state
        if state.current_term > term and state.leader_id is not None:
            self._waiting = None
            fields = {"to": name_of(target), "leader_id": name_of(state.leader_id)}
            if state.leader_id == target:
                node.replies.result(pending, fields)
            else:
                message = (
                    f"{name_of(state.leader_id)} leads term {state.current_term} instead of "
                    f"{name_of(target)}"
                )
                node.replies.refuse(pending, "conflict", message, applied="yes")
        elif state.current_term == term and node.raft.accepts_proposals:
            self._give_back(pending, name_of(target))
        elif node.now_ms >= pending.deadline_ms:
            self.give_up("no leader was elected in time: `status` shows the outcome")

    def give_up(self, why: str) -> None:
        """Reply that the outcome is unknown."""
        if self._waiting is not None:
            pending, _, _ = self._waiting
            self._waiting = None
            self._node.replies.refuse(pending, "timeout", why, applied=UNKNOWN)

    def _give_back(self, pending: Pending, target: str) -> None:
        """Reply that this node still leads. The target may have been asked to campaign."""
        self._waiting = None
        node = self._node
        late = f"{target} did not take over within an election timeout: {node.info.node_id}"
        if node.raft.state.transfer_sent:
            message = f"{late} is still the leader, but {target} may yet start an election"
            node.replies.refuse(pending, "timeout", message, applied=UNKNOWN)
        else:
            self._refuse(pending, f"{late} is still the leader")

    def _objection(self, target: ServerId) -> str:
        """Return why this member can't take over now; empty if it can."""
        state = self._node.raft.state
        name = name_of(target)
        if not state.configuration.is_voter(target) or target not in state.progress:
            return f"{name} is not a voter, so it cannot lead"
        progress = state.progress[target]
        if progress.ticks_since_contact >= state.options.election_ticks_min:
            silent_ms = progress.ticks_since_contact * self._node.tick_ms
            return f"{name} has not answered for {silent_ms} ms"
        if not progress.fit_to_lead:
            return f"the disk of {name} is slow or full"
        lag = state.log.last_index - progress.match_index
        is_sent_snapshot = progress.needs_snapshot or progress.state is ProgressState.SNAPSHOT
        if is_sent_snapshot or lag > LAG_ENTRIES_MAX:
            return f"{name} lacks the last {lag} entries of the log"
        return ""

    def _refuse(self, pending: Pending, message: str) -> None:
        self._node.replies.refuse(pending, "conflict", with_outcome(message, "no"))
