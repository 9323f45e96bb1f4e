"""Lets the followers outside the fast quorum write their log once per heartbeat.

They get committed entries at each tick (``fast_quorum``), and apply them at once for their watches
and reads. A majority has these entries on disk, so nobody waits for another copy. The leader marks
such messages with ``may_defer``. The follower then keeps the entries and its response until it has
anything else to send or to write, usually for the next heartbeat. To all other servers this looks
like a slow disk: the response still follows the write (Figure 2, thesis §3.8).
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
    """Return whether the leader can do without a prompt response to the entries that it sends.

    It needs one from a follower that is catching up, or whose window would soon be full.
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
    """Keep the response that was just made. It also answers the entries deferred before."""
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
