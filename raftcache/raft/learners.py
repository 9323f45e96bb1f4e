"""Decides when a learner has caught up, so that it can become a voter (thesis §4.2.1)."""

from .state import CatchUp, Progress, ProgressState, RaftState
from .types import Index, ServerId


def is_caught_up(state: RaftState, peer: ServerId) -> bool:
    """Return whether a server's last round was shorter than an election timeout (§4.2.1).

    The server must also answer and receive new entries at once, because commits may wait for it
    when it votes.
    """
    progress = state.progress.get(peer)
    if progress is None or progress.catch_up is None:
        return False
    return (
        progress.state is ProgressState.REPLICATE
        and progress.ticks_since_contact < state.options.election_ticks_min
        and progress.catch_up.was_fast
        and progress.catch_up.ticks < state.options.election_ticks_min
    )


def on_tick(state: RaftState) -> None:
    """Advance the catch-up rounds of all followers by one tick.

    They decide when a learner may vote. The rounds of voters are only shown in the status.
    """
    for progress in state.progress.values():
        _tick_round(progress, state.log.last_index, state.options.election_ticks_min)


def _tick_round(progress: Progress, last_index: Index, slow_ticks: int) -> None:
    catch_up = progress.catch_up
    if catch_up is None:
        progress.catch_up = CatchUp(last_index)
        return
    catch_up.ticks += 1
    if progress.match_index >= catch_up.goal:
        progress.catch_up = CatchUp(last_index, was_fast=catch_up.ticks < slow_ticks)
