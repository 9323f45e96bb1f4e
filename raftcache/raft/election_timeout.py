"""The election timeout: how long a server waits for a leader before it starts an election."""

from .state import RaftState


def reset_election_timer(state: RaftState) -> None:
    """Start the election timer with a new random timeout, so that votes seldom split (§5.2)."""
    state.election_ticks = 0
    state.election_timeout_ticks = state.random.randint(
        state.options.election_ticks_min, state.options.election_ticks_max
    )


def tick_election_timer(state: RaftState) -> bool:
    """Advance the election timer; return whether the timeout has passed."""
    state.election_ticks += 1
    return state.election_ticks >= state.election_timeout_ticks
