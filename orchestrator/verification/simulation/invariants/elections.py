"""Checks votes, candidates and leaders, by the content of disks and messages (§5.2, §5.4).

The checks use the rules of the paper and the facts (disks, frames, ticks), and none of the
product's own counting. They fail where a rule is broken, before any damage shows.
"""

from collections.abc import Callable

from raftcache.raft.election_timeout import backed_off
from raftcache.raft.messages import (
    Message,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from raftcache.raft.types import Index, Role, ServerId, Term

from ..world.process import Process
from .durable_log import DurableLog, have_majority

OTHER_CLUSTER_TERM = 1_000_000
"""Terms of another cluster; no run reaches them."""
LATE_TICKS = 2
"""How much older a decision may be than the state after its turn."""
TIMEOUTS_MAX = 2
"""A leader without contact to a majority must step down within this many of its longest election
timeouts. Until its first commit, one of them has the backoff of its election."""
TRANSFER_TIMEOUTS_MAX = 3
DRAWS_MIN = 16
SPREAD_MIN = 5
"""With these numbers, the chance of equal timeouts is only 1 in 6 to the power of 15."""
CANDIDATES = (Role.PRE_CANDIDATE, Role.CANDIDATE)


def has_heard(process: Process, server_id: ServerId, since: int) -> bool:
    """Return whether a node is this server, or has received a frame from it since this tick."""
    name = server_id.partition("#")[0]
    return name == process.name or process.heard.get(name, 0) >= since


class Elections:
    """Checks votes and leaders.

    Args:
        log_of: returns the durable log of a server; None: unknown.
    """

    def __init__(self, log_of: Callable[[ServerId], DurableLog | None]) -> None:
        self._log_of = log_of
        self._candidates: dict[tuple[ServerId, Term], tuple[Term, Index]] = {}
        """The last entry of each candidate's log, according to its request (last term, last index).
        """
        self._timeouts: set[int] = set()
        self._draws = 0
        """How many timeouts were certainly drawn: a timer may also restart without a new one."""

    def on_message(self, source: Process, message: Message) -> None:
        """Check a message that is sent."""
        match message:
            case RequestVote():
                last = (message.last_log_term, message.last_log_index)
                self._candidates[message.source, message.term] = last
                kept = self._voted(message.source, message.source, message.term)
                assert kept, f"a candidate's own vote is durable before it asks: {message}"
            case RequestVoteResponse(vote_granted=True):
                self._check_vote(source, message)
            case PreVoteResponse(vote_granted=False):
                _check_refusal(source, message)
            case TimeoutNow():
                self._check_transfer_target(source, message)
            case _:
                pass

    def on_turn(self, process: Process) -> bool:
        """Check a node after its turn; return whether it has just become leader."""
        known = process.history
        state = process.server.raft.state
        role = (state.current_term, state.role)
        if not process.outputs:
            known.sent = role
        assert state.current_term < OTHER_CLUSTER_TERM, f"{process.name} heard another cluster"
        self._timeouts.add(state.election_timeout_ticks)
        self._draws += known.role is None or (role != known.role and state.role in CANDIDATES)
        known.role = role
        _check_backoff(process)
        if state.role is not Role.LEADER:
            known.leads_since = None
            known.transfer = None
            return False
        is_new = known.leads_since is None or known.leads_since[0] != state.current_term
        if is_new:
            known.leads_since = (state.current_term, process.ticks)
            self._check_elected(process)
        _check_contact(process)
        _check_transfer(process)
        return is_new

    def on_end(self, spread: int) -> None:
        """Check that timeouts differ if they were drawn from ``spread`` values or more."""
        drawn = self._draws < DRAWS_MIN or spread < SPREAD_MIN or len(self._timeouts) > 1
        assert drawn, f"election timeouts are random, not always {self._timeouts} ticks (§5.2)"

    def _check_vote(self, source: Process, message: RequestVoteResponse) -> None:
        state = source.server.raft.state
        candidate = self._candidates.get((message.target, message.term))
        led = state.leader_id is not None or state.log.last_term >= message.term
        if candidate is None or state.current_term != message.term or led:
            return  # Its log may have changed after the vote.
        own = (state.log.last_term, state.log.last_index)
        assert candidate >= own, f"votes for {candidate}, a log behind its own {own} (§5.4.1)"

    def _check_transfer_target(self, source: Process, message: TimeoutNow) -> None:
        log = source.server.raft.state.log
        disk = self._log_of(message.target)
        if disk is None or disk.hard_state.current_term > message.term:
            return  # The leader's knowledge of that log may be outdated.
        has_log = disk.has(log.last_index, log.last_term)
        assert has_log, f"the transfer's target lacks entries: {message} (thesis §3.10)"

    def _check_elected(self, process: Process) -> None:
        """Check that a majority has voted for the leader, according to the disks."""
        state = process.server.raft.state
        leader, term = state.server_id, state.current_term
        assert self._voted(leader, leader, term), f"{leader} leads before its vote is durable"
        elected = have_majority(state.configuration, lambda voter: self._voted(voter, leader, term))
        assert elected, f"{leader} leads in term {term} without the votes of a majority (§5.2)"

    def _voted(self, voter: ServerId, candidate: ServerId, term: Term) -> bool:
        disk = self._log_of(voter)
        return disk is not None and disk.votes.get(term) == candidate


def _check_backoff(process: Process) -> None:
    """Check that the timeout at most doubles with each term that has ended without a leader."""
    known = process.history
    state = process.server.raft.state
    is_led = state.leader_id is not None and state.commit_index >= state.term_start_index
    if is_led and known.led_term < state.current_term:
        known.led_term, known.led_since = state.current_term, process.ticks
    # One turn can have several terms, so this counts each term that still allowed a vote.
    if is_led:
        known.votes_from = state.current_term + (state.voted_for is not None)
    stored = process.recovered.hard_state
    first = max(known.votes_from, stored.current_term + (stored.voted_for is not None))
    failed = max(0, state.current_term - first)
    configured = state.options.election_ticks_max
    allowed = max(configured, min(configured << failed, state.options.backoff_ticks_max))
    ticks = backed_off(state, configured)
    assert ticks <= allowed, f"backs off too far: to {ticks} ticks after {failed} failed elections"
    # A commit ends the backoff at once, but a leader checks its quorum only at its next tick.
    if ticks > configured or process.ticks > known.led_since + LATE_TICKS:
        known.backoff_ticks = ticks - configured


def _check_contact(process: Process) -> None:
    """Check that a leader without contact to a majority steps down (thesis §6.2)."""
    state = process.server.raft.state
    leads_since = process.history.leads_since
    oldest = process.ticks - TIMEOUTS_MAX * state.options.election_ticks_max
    oldest -= process.history.backoff_ticks
    if leads_since is None or leads_since[1] > oldest:
        return
    has_quorum = have_majority(
        state.configuration, lambda voter: has_heard(process, voter, oldest + 1)
    )
    assert has_quorum, "leads without contact to a majority (thesis §6.2)"


def _check_transfer(process: Process) -> None:
    """Check that a leadership transfer ends, whatever happens to its target (thesis §3.10)."""
    known = process.history
    state = process.server.raft.state
    target = state.transfer_target
    if target is None:
        known.transfer = None
        return
    if known.transfer is None or known.transfer[0] != target:
        known.transfer = (target, process.ticks)
    ticks_max = TRANSFER_TIMEOUTS_MAX * state.options.election_ticks_min
    is_late = process.ticks - known.transfer[1] > ticks_max
    assert not is_late, f"the leadership transfer to {target} does not end (thesis §3.10)"


def _check_refusal(source: Process, message: PreVoteResponse) -> None:
    """Check a refusal, given the sender's term and role at the start of its turn."""
    if source.history.sent is None:
        return
    (term, role) = source.history.sent
    state = source.server.raft.state
    assert message.term >= term, f"every answer tells its sender's term, {term}: {message} (§5.1)"
    followed = {role, state.role} <= {Role.FOLLOWER, Role.PRE_CANDIDATE}
    if message.hears_leader and followed and state.current_term == term:
        is_late = state.leader_ticks >= state.options.election_ticks_min + LATE_TICKS
        assert not is_late, f"refuses because of a silent leader: {message} (thesis §4.2.3)"
