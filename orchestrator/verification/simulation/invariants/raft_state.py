"""Raft's invariants on states and steps (Figure 3), for tests and the simulator."""

from collections.abc import Sequence
from itertools import combinations, pairwise

import msgspec

from raftcache.raft.configuration import Configuration
from raftcache.raft.state import RaftState
from raftcache.raft.types import Entry, EntryKind, Index, Role, ServerId, Term

from ..world.process_history import Snapshot


def snapshot(state: RaftState, *, with_log: bool = True) -> Snapshot:
    """Return the present values. Without the log, this is cheap."""
    return Snapshot(
        state.current_term,
        state.voted_for,
        state.commit_index,
        state.last_applied,
        state.role,
        state.log.base_index,
        state.log.last_index,
        (state.transfer_target, state.transfer_ticks),
        tuple(state.log.entries) if with_log else (),
    )


def check(state: RaftState) -> None:
    """Check the state of one server."""
    log = state.log
    terms = [log.base_term, *(entry.term for entry in log.entries)]
    assert terms == sorted(terms), "terms never fall along the log"
    assert log.last_term <= state.current_term, "no entry is from a term not yet begun"
    assert state.last_applied <= state.commit_index, "only committed entries are applied"
    assert state.commit_index <= log.last_index, "commit_index never passes last_index"
    assert state.persisted_index <= log.last_index, "the disk does not know more than the log"
    check_configurations(state)
    if state.role is Role.LEADER:
        assert state.leader_id == state.server_id, "a leader knows who leads"
        assert not state.read_requests.sent, "a leader asks nobody"
        assert state.voted_for == state.server_id, "a leader voted for itself"
        if state.term_start_index > log.base_index:
            assert log.term_at(state.term_start_index) == state.current_term, "the no-op is there"
        for progress in state.progress.values():
            assert progress.match_index < progress.next_index, "next_index is beyond match_index"
            assert progress.match_index <= log.last_index, "nobody matches what is not there"
            assert progress.inflight_bytes == sum(size for _, size in progress.inflight)
    else:
        assert not state.progress, "only leaders keep progress"
        assert not state.follower_reads, "only leaders are asked"
    if state.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        is_voter = any(
            configuration.is_voter(state.server_id) for _, configuration in state.configurations
        )
        assert is_voter, "only voters stand for election (thesis §4.2.1)"
    if state.role is Role.CANDIDATE:
        assert state.voted_for == state.server_id, "a candidate voted for itself"


def check_configurations(state: RaftState) -> None:
    """Check the configurations in a server's log (§6, thesis chapter 4)."""
    (base, first), *later = state.configurations
    assert base <= state.log.base_index, "the first configuration is in force at the base"
    in_log = [entry for entry in state.log.entries if entry.kind is EntryKind.CONFIGURATION]
    is_newest = [index for index, _ in later] == [entry.index for entry in in_log]
    assert is_newest, "the configuration in force is the newest in the log, committed or not (§6)"
    # A server that joins knows a configuration before its log has one. A server that lost all its
    # snapshots uses its first one until it is sent a snapshot.
    joined = base == 0 and not first.is_voter(state.server_id)
    unknown = joined or state.needs_snapshot > 0
    for (_, before), (_, after) in pairwise(later if unknown else state.configurations):
        _check_change(before, after)
    if state.role is Role.LEADER:
        assert tuple(sorted(state.progress)) == state.peers(), "progress is kept of all members"
        uncommitted_changes(state)


def uncommitted_changes(state: RaftState) -> list[Index]:
    """Return the configurations that a leader has not committed yet, and check that it may."""
    begun = [index for index, _ in state.configurations if index > state.term_start_index]
    uncommitted = [index for index in begun if index > state.commit_index]
    assert len(uncommitted) <= 1, "one configuration change at a time (thesis §4.1)"
    may_begin = not begun or state.commit_index >= state.term_start_index
    assert may_begin, "no change before an entry of the leader's term is committed (Ongaro, 2015)"
    return uncommitted


def _check_change(before: Configuration, after: Configuration) -> None:
    """Check that the majorities of two successive configurations overlap (§6)."""
    same = (before.voters, before.voters_outgoing) == (after.voters, after.voters_outgoing)
    entered = not before.is_joint and after.voters_outgoing == before.voters
    left = before.is_joint and not after.is_joint and after.voters == before.voters
    assert same or entered or left, "two configurations in a row share their majorities (§6)"
    assert not set(after.voters) & set(after.learners), "nobody is voter and learner at once"
    assert after.incarnation_mark >= before.incarnation_mark, "incarnations are never given twice"


def check_movement(before: Snapshot, state: RaftState) -> None:
    """Check values that only increase, and what a leader may commit (Figures 2 and 3).

    ``before`` needs no log.
    """
    assert state.current_term >= before.current_term, "terms never fall"
    if state.current_term == before.current_term and before.voted_for is not None:
        assert state.voted_for == before.voted_for, "a vote never changes within a term"
    assert state.commit_index >= before.commit_index, "commit_index never falls"
    assert state.last_applied >= before.last_applied, "last_applied never falls"
    assert state.log.base_index >= before.base_index, "what is compacted never comes back"
    led_on = before.role is state.role is Role.LEADER and before.current_term == state.current_term
    if led_on and state.commit_index > max(before.commit_index, state.log.base_index):
        term = state.log.term_at(state.commit_index)
        assert term == state.current_term, "a leader commits by an entry of its own term (§5.4.2)"
    target, ticks = before.transfer
    goes_on = target == state.transfer_target and state.transfer_ticks >= ticks
    if led_on and target is not None and goes_on:
        is_idle = state.log.last_index == before.last_index
        assert is_idle, "nothing is proposed during a leadership transfer (thesis §3.10)"
    if state.early.leader_id is not None:
        assert state.leader_id is None, "whoever knows its leader gone follows nobody"


def check_step(before: Snapshot, state: RaftState) -> None:
    """Check one step of a server (Figure 3; Figure 2's durable state)."""
    check_movement(before, state)
    # Entries in a snapshot, before or after the step, can't be compared.
    base = max(before.base_index, state.log.base_index)
    known = before.entries[base - before.base_index :]
    after = tuple(state.log.entries[base - state.log.base_index :])
    kept = max(0, before.commit_index - base)
    assert after[:kept] == known[:kept], "a committed entry is never replaced (§5.4)"
    if before.role is Role.LEADER and state.role is Role.LEADER:
        assert after[: len(known)] == known, "Leader Append-Only (§5.3)"


class Commitment(msgspec.Struct, frozen=True):
    """The entry that was first seen committed at an index, and the term at that time."""

    term: Term
    data: bytes
    committed_in: Term


class ClusterChecks:
    """Invariants across servers: Election Safety, Log Matching, State Machine Safety.

    Attributes:
        leaders: the leader of each term.
        committed: all committed entries, by index.
        last_committed: the highest committed index.
    """

    def __init__(self) -> None:
        self.leaders: dict[Term, ServerId] = {}
        self.committed: dict[Index, Commitment] = {}
        self.last_committed: Index = 0

    def check(self, states: Sequence[RaftState]) -> None:
        """Check all running servers completely."""
        for state in states:
            check(state)
            self._check_committed(state, 1)
            if state.role is Role.LEADER:
                self.check_leader(state)
        for first_state, other in combinations(states, 2):
            _check_log_matching(first_state, other)

    def _check_committed(self, state: RaftState, first: Index) -> None:
        for index in range(max(first, state.log.base_index + 1), state.commit_index + 1):
            self.add_committed(state.log.entry(index), state.current_term)

    def add_committed(self, entry: Entry, term: Term) -> None:
        """Record an entry that a server considers committed in its present term."""
        known = self.committed.get(entry.index)
        if known is None:
            known = self.committed[entry.index] = Commitment(entry.term, entry.data, term)
            self.last_committed = max(self.last_committed, entry.index)
        is_same = (known.term, known.data) == (entry.term, entry.data)
        assert is_same, f"State Machine Safety (§5.4.3) at index {entry.index}"

    def check_leader(self, state: RaftState) -> None:
        """Check a server that leads in its present term."""
        leader = self.leaders.setdefault(state.current_term, state.server_id)
        assert leader == state.server_id, "at most one leader per term (Election Safety)"
        for index, known in self.committed.items():
            # The leader of an older term may be elected late, without later entries.
            if known.committed_in < state.current_term and index > state.log.base_index:
                assert state.log.term_at(index) == known.term, "Leader Completeness (§5.4)"


def _check_log_matching(state: RaftState, other: RaftState) -> None:
    """Equal index and term mean equal logs up to there (§5.3)."""
    base = max(state.log.base_index, other.log.base_index)
    left = state.log.entries[base - state.log.base_index :]
    right = other.log.entries[base - other.log.base_index :]
    count = min(len(left), len(right))
    while count and left[count - 1].term != right[count - 1].term:
        count -= 1
    assert left[:count] == right[:count], "Log Matching (§5.3)"
