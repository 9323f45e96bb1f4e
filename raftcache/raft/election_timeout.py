"""The election timeout: how long a server waits for a leader before it starts an election.

The paper assumes that an election takes much less time than this timeout (§5.6). On slow disks or
links it takes longer, and each candidate would give up before its votes arrive. So, unlike in the
paper, the timeout backs off: it doubles with each further term that begins without a leader.

Pre-elections begin no term, so a server keeps its timeout while it can't reach a majority. The
first term that it adopts after a leader counts only if it votes in that term, because it may have
missed an election that succeeded. Later terms always count, so that all servers back off together.

Safety does not depend on any timeout (§5.6), and read leases have a duration of their own.
"""

from .state import RaftState

BACKOFF_MS_MAX = 5_000
"""The longest timeout that the backoff reaches.

Half of it, the shortest random timeout, still covers two syncs or two messages of a second each.
"""


def reset_election_timer(state: RaftState) -> None:
    """Start the election timer with a new random timeout, so that votes seldom split (§5.2)."""
    state.election_ticks = 0
    state.election_timeout_ticks = state.random.randint(
        state.options.election_ticks_min, state.options.election_ticks_max
    )


def tick_election_timer(state: RaftState) -> bool:
    """Advance the election timer; return whether the timeout has passed."""
    state.election_ticks += 1
    return state.election_ticks >= backed_off(state, state.election_timeout_ticks)


def backed_off(state: RaftState, ticks: int) -> int:
    """Return a configured election timeout, lengthened for the elections that have failed.

    The election of the current term has not failed yet, so the first retry comes after the
    configured timeout. The limit applies to the longest timeout, and shorter timeouts keep their
    proportion to it. Otherwise all servers would reach the same timeout, and split their votes.
    """
    failed = state.terms_without_leader - 1
    longest, limit = state.options.election_ticks_max, state.options.backoff_ticks_max
    if failed <= 0 or longest >= limit:
        return ticks
    doublings = min(failed, limit.bit_length())  # Elections can fail for weeks.
    return min(ticks << doublings, ticks * limit // longest)


def backoff_factor(state: RaftState) -> float:
    """Return how many times as long as configured the timeouts are, for users."""
    longest = state.options.election_ticks_max
    return round(backed_off(state, longest) / longest, 1)
