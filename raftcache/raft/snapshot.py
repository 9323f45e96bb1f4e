"""The effect of snapshots on the log (§7, Figure 13).

Here a snapshot is only a position in the log. The node takes, stores and sends its contents. This
file decides which followers need a snapshot, and changes the log when a snapshot was taken or
installed.
"""

from .configuration import Configuration, has_quorum
from .messages import InstallSnapshotResponse
from .state import Progress, ProgressState, RaftState
from .types import Index, Role, ServerId, Term


def require(state: RaftState, progress: Progress) -> None:
    """Record that a follower needs a snapshot: the entry it should get next is gone (§7)."""
    if progress.state is not ProgressState.SNAPSHOT:
        progress.become_snapshot(state.log.base_index)


def peers_in_need(state: RaftState) -> list[ServerId]:
    """Return the followers that wait for a snapshot, in a fixed order."""
    return [
        peer
        for peer, progress in sorted(state.progress.items())
        if progress.state is ProgressState.SNAPSHOT or progress.needs_snapshot
    ]


def holds_up_commits(state: RaftState) -> bool:
    """Return whether the servers that answer and can store entries are no majority."""

    def stores(voter: ServerId) -> bool:
        if voter == state.server_id:
            return True
        progress = state.progress[voter]
        is_heard = progress.ticks_since_contact < state.options.election_ticks_min
        return is_heard and progress.state is not ProgressState.SNAPSHOT

    return not has_quorum(state.configuration, stores)


def lose(state: RaftState) -> None:
    """Start without a state machine: all snapshots are damaged.

    Term, vote and log are intact, so the server votes and stores entries as usual: the lost entries
    were committed, and its log still has the same end (§5.4.1). It starts no election and applies
    no entry until it has installed a leader's snapshot of that index or later.
    """
    assert state.log.base_index, "a log that has its first entry needs no snapshot"
    state.needs_snapshot = state.log.base_index
    state.apply_paused = True


def is_of_use(state: RaftState, index: Index) -> bool:
    """Return whether a snapshot of this index contains entries that this server lacks."""
    if state.needs_snapshot:
        return index >= state.needs_snapshot
    return index > state.commit_index


def compact(state: RaftState, index: Index) -> None:
    """Remove entries up to ``index`` from memory, if they are applied and durable (§7).

    Unlike in the paper, no snapshot needs to contain them, because they are still on disk. If a
    follower lacks them, a snapshot is taken for it.
    """
    index = min(index, state.last_applied, state.persisted_index)
    if index <= state.log.base_index:
        return
    state.log.compact(index)
    in_force = [item for item in state.configurations if item[0] <= index][-1:]
    state.configurations = [*in_force, *(item for item in state.configurations if item[0] > index)]
    state.emit_trace("compacted", index=index)


def install(state: RaftState, index: Index, term: Term, configuration: Configuration) -> bool:
    """Replace the log up to ``index`` by a snapshot (Figure 13, rules 6 to 8).

    Assumes that the snapshot is durable and checked, and that the present leader has sent it.

    Returns:
        False if this server has all entries of the snapshot. Then nothing was changed, and the
        state machine must not be replaced. The leader gets a response in both cases.
    """
    assert state.role is not Role.LEADER, "a leader installs nothing"
    fresh = is_of_use(state, index)
    if not fresh and state.needs_snapshot:
        return False  # The snapshot is too old to replace the lost state.
    if fresh:
        if state.log.term_at(index) == term:
            # Rule 6: the log contains the last entry of the snapshot. Later entries stay.
            unsaved = state.log.first_unsaved <= index
            state.log.compact(index)
            if unsaved:  # These entries will never be written, so the log on disk must skip them.
                state.log.first_unsaved = index + 1
                state.new_base = (index, term)
            later = [held for held in state.configurations if held[0] > index]
        else:
            # Rule 7: the log conflicts with the snapshot, so its other entries are not committed.
            state.log.reset(index, term)
            state.new_base = (index, term)
            later = []
        state.configurations = [(index, configuration), *later]
        state.needs_snapshot = 0
        state.commit_index = max(state.commit_index, index)
        state.last_applied = index
        state.persisted_index = max(min(state.persisted_index, state.log.last_index), index)
        state.emit_trace("installed", index=index)
    if state.leader_id is not None:
        state.after_persist.append(
            InstallSnapshotResponse(
                *state.header(state.leader_id),
                min(state.commit_index, state.persisted_index),
            )
        )
    return fresh


def handle_install_snapshot_response(state: RaftState, message: InstallSnapshotResponse) -> None:
    """Continue with the entries after the snapshot that a follower has installed (§7)."""
    progress = state.progress.get(message.source)
    if state.role is not Role.LEADER or progress is None:
        return
    progress.ticks_since_contact = 0
    if message.match_index <= state.log.last_index:  # Numbers of other servers may be wrong.
        progress.on_success(message.match_index)
        if message.match_index >= progress.needs_snapshot:
            progress.needs_snapshot = 0
