"""Read leases (thesis §6.4.1): for a short time after a round, reads need no round of their own.

A server that answers a round with ``wants_lease`` promises that no vote of its own counts for
``LEASE_US``. Once a majority has answered, no other server can become leader for that long after
the round *began*, and the leader's commit index is a valid read index. docs/internals/raft.md has
the whole argument.

Time is ``state.now_us``, never ticks: a pause counts as one tick. The caller reads its clock after
all input and before any output. So a promise begins after the request for it has arrived, a round
begins before its messages leave, and a lease is checked after the reads have arrived.
"""

from .messages import RequestVoteResponse
from .state import RaftState
from .types import Role, ServerId

LEASE_US = 20_000
"""How long a promise lasts. It is no setting, because a server that has restarted must know it."""
USABLE_US = 16_000
"""How long the leader relies on a promise. So a voter's clock may run 25 % faster than its own."""
RENEW_US = USABLE_US // 2
"""A read starts the next round if less than this is left."""


# Voters


def promise(state: RaftState) -> None:
    """Let no vote count for one lease, from the next reading of the clock on."""
    state.promise.is_new = True
    state.promise.held_vote = None  # Its term has a leader.


def is_bound(state: RaftState, *, transfer: bool) -> bool:
    """Return whether a vote of this server must not count yet.

    A leader that has asked for the election (``transfer``) has given up its lease.
    """
    return not transfer and (state.promise.is_new or state.now_us < state.promise.until_us)


def send_vote(state: RaftState, response: RequestVoteResponse, *, transfer: bool) -> None:
    """Send a response when it is durable, and a granted vote not before the promise has ended.

    To refuse the vote instead would cost an election timeout, because the request is not repeated.
    """
    # If an earlier vote still waits, its candidate may have a shorter timeout, and never win.
    is_slowed = _is_slowed(state) and state.promise.held_vote is None
    if response.vote_granted and (is_bound(state, transfer=transfer) or is_slowed):
        state.promise.held_vote = response
    else:
        state.after_persist.append(response)


def on_time(state: RaftState, now_us: int) -> None:
    """Take a reading of the clock: a new promise begins, or a vote that has waited is sent."""
    state.now_us = now_us
    given = state.promise
    if given.is_new:
        given.is_new = False
        given.until_us = now_us + LEASE_US
    if given.held_vote is not None and now_us >= given.until_us and not _is_slowed(state):
        state.after_persist.append(given.held_vote)
        given.held_vote = None


def _is_slowed(state: RaftState) -> bool:
    """Return whether a granted vote waits for slow motion. It has reset the election timer."""
    return state.leader_id is None and state.election_ticks < state.options.vote_delay_ticks


def vote_delay_us(state: RaftState) -> int:
    """Return how long a vote of this server, for itself or another one, still waits; 0: none."""
    if state.promise.held_vote is None and state.role is not Role.CANDIDATE:
        return 0
    return max(0, state.promise.until_us - state.now_us)


# Leaders


def rely_on(state: RaftState, servers: frozenset[ServerId]) -> None:
    """Use leases only while all voters are among ``servers``."""
    state.lease_keepers = servers
    end(state)


def is_allowed(state: RaftState) -> bool:
    """Return whether a round that this leader begins now asks for a lease."""
    configuration = state.configuration
    return not state.lease.is_given_up and state.lease_keepers.issuperset(
        configuration.voters + configuration.voters_outgoing
    )


def on_round_started(state: RaftState) -> None:
    """Record when a round began, before any of its messages is sent."""
    state.lease.asked_us = state.now_us if is_allowed(state) else None


def on_round_confirmed(state: RaftState) -> None:
    """Extend the lease: a majority has answered the present round."""
    lease = state.lease
    if lease.asked_us is not None:
        lease.until_us = lease.asked_us + USABLE_US
        lease.asked_us = None


def left_us(state: RaftState) -> int:
    """Return for how long this server may still answer reads without a round; 0: it may not."""
    return max(0, state.lease.until_us - state.now_us)


def end(state: RaftState) -> None:
    """End the lease. The round that is under way gives none either."""
    state.lease.until_us = 0
    state.lease.asked_us = None


def give_up(state: RaftState) -> None:
    """Use no lease for the rest of the term: TimeoutNow may arrive at any later time."""
    end(state)
    state.lease.is_given_up = True
