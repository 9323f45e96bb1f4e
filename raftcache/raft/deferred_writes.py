"""Saves disk writes: followers that are not needed for a commit write once per heartbeat.

The leader commits entries with its fastest followers (``fast_quorum``). The other followers get the
committed entries at each tick, and apply them at once for their watches and reads. A majority
already has these entries on disk, so the leader marks the message with ``may_defer``.

The follower then delays both the write and its response until it has something else to send or to
write, usually at the next heartbeat. This is safe, because the response still follows the write
(Figure 2, thesis §3.8). To the other servers, it looks like a slow disk.
"""

from collections.abc import Sequence

from .log import data_bytes_of
from .state import Progress, ProgressState, RaftState
from .types import Entry, ServerId

DEFERRED_BYTES_MAX = 64 * 1024
"""Entries of this size are worth a write of their own."""


def is_allowed(
    state: RaftState, peer: ServerId, progress: Progress, entries: Sequence[Entry]
) -> bool:
    """Return whether ``peer`` may delay writing and acknowledging these entries.

    Only voters outside the fast quorum may do so. They must still respond promptly while they are
    catching up, or if their window of unacknowledged entries would soon be full.
    """
    quorum = state.fast_quorum
    if quorum.peers is None or peer in quorum.peers or not state.configuration.is_voter(peer):
        return False
    options = state.options
    bytes_max = min(DEFERRED_BYTES_MAX, progress.room_bytes // 2, options.inflight_bytes_max // 2)
    return (
        progress.state is ProgressState.REPLICATE
        and len(progress.inflight) < options.inflight_messages_max // 2
        and progress.inflight_bytes + data_bytes_of(entries) < bytes_max
    )


def defer(state: RaftState) -> None:
    """Hold back the newest response. It replaces and covers any response deferred earlier."""
    state.deferred_response = state.after_persist.pop()


def on_tick(state: RaftState) -> None:
    """Count how long the oldest deferred entry has waited."""
    if state.deferred_response is not None:
        state.deferred_ticks += 1


def end_if_due(state: RaftState) -> None:
    """Let the next ``Ready`` write the deferred entries, unless they can wait longer."""
    assert state.deferred_response is not None, "entries are deferred"
    has_output = state.messages or state.after_persist or state.new_base is not None
    has_new_state = state.hard_state != state.persisted_hard_state
    is_late = state.deferred_ticks > state.options.heartbeat_ticks
    if has_output or has_new_state or is_late or state.early.leader_id is not None:
        state.after_persist.insert(0, state.deferred_response)
        state.deferred_response = None
        state.deferred_ticks = 0
