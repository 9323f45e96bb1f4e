"""Checks that must hold at every moment of a run, whatever fails.

Promises are checked when they are sent: a vote or an acknowledgement must be on its sender's disk
by then, and a committed entry on a majority's disks (Figure 2, §5.3).
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import msgspec

from raftcache.common.text.names import name_of
from raftcache.raft.configuration import (
    Configuration,
    decode_configuration,
    incarnation_of,
    server_id_of,
)
from raftcache.raft.messages import (
    AppendEntriesResponse,
    InstallSnapshotResponse,
    RequestVoteResponse,
)
from raftcache.raft.types import Entry, EntryKind, HardState, Index, Role, ServerId, Term
from raftcache.storage.recovery import Recovered

from ..profile import Profile
from ..world.calls import SimulatedCall, peer_frame
from ..world.process import Process
from ..world.scheduler import Scheduler
from .durable_log import DurableLog, check_hard_state, have_majority
from .elections import Elections
from .messages import MessageInvariants
from .model_transactions import ModelWithTransactions
from .raft_state import ClusterChecks, check, check_movement, check_step, snapshot
from .real_time import TimeChecks

FULL_CHECK_TURNS = 200
"""Turns between two comparisons of whole logs; the cheap checks run in each turn."""


class Checks:
    """Checks all nodes of one run."""

    def __init__(
        self, configuration: Configuration, scheduler: Scheduler, profile: Profile
    ) -> None:
        self.enabled = True
        self.durable: dict[str, DurableLog] = {}
        self.digests: dict[Index, int] = {}
        self.incarnations: dict[str, int] = {}
        """The incarnation whose log ``durable`` has, by the node's name."""
        self.former: dict[ServerId, DurableLog] = {}
        """The disks of earlier incarnations: their promises were true then."""
        self.configuration = configuration
        """The newest committed configuration."""
        self.members = {member.server_id for member in configuration.members}
        """All members of committed configurations."""
        self.newest_rev = 0
        """The newest applied revision on any node: every later read must include it."""
        self.elections = Elections(self.log_of)
        self.model = ModelWithTransactions()
        """The state according to the committed entries."""
        self.on_committed: Callable[[Entry], None] = lambda _: None
        """Called once for each entry, in order, when the first node knows that it is committed."""
        self._messages = MessageInvariants()
        self._cluster = ClusterChecks()
        self.time = TimeChecks(scheduler, profile, self.model)
        self._turns = 0
        self._compared: Index = 0

    def on_start(
        self, name: str, recovered: Recovered, newest_snapshot: Callable[[], Index]
    ) -> None:
        """Check that a start has recovered all durable data, and continue with it.

        A new incarnation starts empty.
        """
        incarnation = recovered.identity.incarnation
        granted = server_id_of(name, incarnation) in self.members
        assert granted, f"{name}#{incarnation} has a place that was committed"
        if self.incarnations.setdefault(name, incarnation) != incarnation:
            assert incarnation > self.incarnations[name], "incarnations only rise"
            self.former[server_id_of(name, self.incarnations[name])] = self.durable.pop(name)
            self.incarnations[name] = incarnation
        durable = self.durable.setdefault(name, DurableLog(newest_snapshot))
        durable.newest_snapshot = newest_snapshot
        if self.enabled:
            check_hard_state(durable.hard_state, recovered.hard_state)
            self._check_recovered(durable, recovered)
        durable.reset(recovered)

    def _check_recovered(self, durable: DurableLog, recovered: Recovered) -> None:
        """Check that a start has recovered all durable entries that are committed."""
        base = recovered.base[0]
        committed = self._cluster.last_committed
        assert base <= committed, "a snapshot holds committed entries only"
        for index in range(max(base, durable.base) + 1, min(committed, durable.last_index) + 1):
            term = durable.term_at(index)
            if term != self._cluster.committed[index].term:
                break  # It had to be replaced, perhaps by a write that was never synced.
            position = index - base - 1
            assert position < len(recovered.entries), f"entry {index} was durable, and is gone"
            found = recovered.entries[position].term
            assert found == term, f"entry {index} was durable in another term"

    def on_frame(self, source: Process, frame: bytes) -> None:
        """Check that a frame promises nothing that is not on its sender's disk."""
        if not self.enabled:
            return
        durable = self.durable[source.name]
        state = source.server.raft.state
        decoded = peer_frame(frame)
        for request in decoded.forwarded:
            is_own = request.frame in source.requests_taken
            assert is_own, "forwards a request that another node has forwarded"
        for message in decoded.messages:
            self._messages.on_message(source, message)
            self.elections.on_message(source, message)
            match message:
                case RequestVoteResponse(vote_granted=True):
                    vote = HardState(message.term, message.target)
                    # A later term on disk also rules out another vote in this term.
                    later = durable.hard_state.current_term > message.term
                    assert later or durable.hard_state == vote, f"a vote is not durable: {message}"
                case AppendEntriesResponse(success=True) if message.match_index:
                    # Within a term, acknowledged entries stay.
                    has = durable.has(message.match_index, state.log.term_at(message.match_index))
                    assert has or message.term != state.current_term, (
                        f"an entry is not durable: {message}"
                    )
                case InstallSnapshotResponse():
                    assert durable.has(message.match_index), f"a snapshot is not durable: {message}"
                case _:
                    pass

    def on_reply(self, source: Process, reply: dict[str, Any], call: SimulatedCall | None) -> None:
        """Check that no read is stale, and that a node's reported state never goes back.

        All that was applied anywhere when the read arrived was committed, and the read index is
        requested after that (thesis §6.4). The requests of gateways have no ``call``.
        """
        if not self.enabled:
            return
        self._messages.on_reply(source, reply)
        if call is not None and call.is_fresh_read and reply["ok"]:
            is_fresh = reply["store_rev"] >= call.floor_rev
            assert is_fresh, f"a stale read: revision {call.floor_rev} was applied before: {reply}"
        if reply["node"] != source.name:
            return  # The reply of another node, forwarded.
        last_term, last_revision = source.history.replied
        assert reply["term"] >= last_term, "the term that a node tells never falls"
        assert reply["store_rev"] >= last_revision, "the revision that a node tells never falls"
        source.history.replied = (reply["term"], reply["store_rev"])

    def on_turn(self, process: Process, processes: Callable[[], list[Process]]) -> None:
        """Check one node after its turn, and all nodes from time to time."""
        if not self.enabled:
            return
        known = process.history
        state = process.server.raft.state
        store = process.server.store
        if state.role is Role.LEADER:
            self._check_leader(process)
            self.time.on_leader(process, processes)
        before, known.state = known.state, snapshot(state, with_log=False)
        if before is not None:
            check_movement(before, state)
        digest = store.digest()
        is_same = self.digests.setdefault(store.last_applied, digest) == digest
        assert is_same, f"the nodes' states differ at index {store.last_applied}"
        self.newest_rev = max(self.newest_rev, store.store_rev)
        self._check_persisted(process)
        self._add_committed(process)
        if self._compared != self.model.index == store.last_applied:
            self._compared = self.model.index  # One node is enough: the digests are equal.
            self.model.compare(process.name, store)
        self._messages.on_turn(process)
        if self.elections.on_turn(process):
            self._cluster.check_leader(state)
        if state.role is Role.LEADER:
            self._check_match_index(process)
        if state.lease_keepers:
            self._check_leases(processes())
        gone = state.early.leader_id
        # This list lacks a leader that died in its first turn.
        had_led = self._cluster.leaders.get(state.current_term, gone) == gone
        assert gone is None or had_led, f"campaigns because of {gone}, which did not lead"
        if before is None or before.base_index != state.log.base_index:
            check(state)
        self._turns += 1
        if self._turns % FULL_CHECK_TURNS == 0:
            self.check_all(processes())

    def on_death(self, process: Process) -> None:
        """Record decisions of an unfinished turn: its messages may have been sent."""
        if self.enabled and process.is_open:
            self.time.allow_skip(process)
            self._add_committed(process)

    def check_all(self, processes: list[Process]) -> None:
        """Compare whole logs (Figure 3), and each node with its state at the last comparison."""
        self._cluster.check([process.server.raft.state for process in processes])
        for process in processes:
            before = process.history.whole_state
            state = process.server.raft.state
            if before is not None:
                # Another transfer to the same target may have begun since, or
                # another leadership, with changes of its log in between. Turns check these.
                is_same_term = state.current_term == before.current_term
                role = before.role if is_same_term else Role.FOLLOWER
                check_step(msgspec.structs.replace(before, transfer=(None, 0), role=role), state)
            process.history.whole_state = snapshot(state)

    def log_of(self, server_id: ServerId) -> DurableLog | None:
        """Return the disk of an incarnation, or its last state."""
        name = name_of(server_id)
        if server_id == server_id_of(name, self.incarnations.get(name, 0)):
            return self.durable[name]
        return self.former.get(server_id)

    def _add_committed(self, process: Process) -> None:
        """Record the entries that a node considers committed, and check that they are."""
        state = process.server.raft.state
        for index in range(self._cluster.last_committed + 1, state.commit_index + 1):
            entry = state.log.entry(index)
            self._cluster.add_committed(entry, state.current_term)
            self.model.apply(entry)
            self.time.on_committed(entry)
            self.on_committed(entry)
            if entry.kind is EntryKind.CONFIGURATION:
                self._add_configuration(decode_configuration(entry.data))
            in_force = [in_log for _, in_log in state.configurations]
            if state.needs_snapshot:
                in_force.append(self.configuration)  # Its snapshots with the others are lost.
            self._check_majority(index, entry.term, in_force)

    def _add_configuration(self, configuration: Configuration) -> None:
        """Record a committed configuration; incarnations are unique."""
        self.configuration = configuration
        newest = max(map(incarnation_of, self.members))
        members = {member.server_id for member in configuration.members}
        added = sorted(incarnation_of(server_id) for server_id in members - self.members)
        is_newer = all(before < after for before, after in pairwise([newest, *added]))
        assert is_newer, f"a new member has an old incarnation: {configuration}"
        self.members |= members

    def _check_majority(
        self, index: Index, term: Term, configurations: list[Configuration]
    ) -> None:
        """Check that a majority has the entry, in any of the given configurations."""

        def has(server_id: ServerId) -> bool:
            disk = self.log_of(server_id)
            return disk is not None and disk.has(index, term)

        is_stored = any(have_majority(candidate, has) for candidate in configurations)
        assert is_stored, f"entry {index}@{term} is committed, and not on a majority's disks"

    def _check_persisted(self, process: Process) -> None:
        """Check that what a node considers durable is, in its present term."""
        state = process.server.raft.state
        index = state.persisted_index
        disk = self.durable[process.name]
        is_stored = index <= state.log.base_index or disk.has(index, state.log.term_at(index))
        assert is_stored, f"takes entry {index} for durable, and its disk lacks it"

    def _check_leader(self, process: Process) -> None:
        """Check a leader's own vote, and its new voters."""
        state = process.server.raft.state
        is_durable = self.durable[process.name].hard_state == state.hard_state
        assert is_durable, "leads before its own vote is durable (Figure 2)"
        index, newest = state.configurations[-1]
        if index > state.term_start_index and process.history.voters_index != index:
            process.history.voters_index = index
            for _, before in state.configurations[-2:-1]:
                for voter in sorted(set(newest.voters) - {*before.voters, *before.voters_outgoing}):
                    has_log = self.durable[name_of(voter)].has(state.term_start_index)
                    assert has_log, f"makes {voter} a voter, which lacks entries (§4.2.1)"

    def _check_leases(self, processes: list[Process]) -> None:
        """Check that no read lease is valid once a later term has had a leader (thesis §6.4.1)."""
        newest = max(self._cluster.leaders, default=0)
        for process in processes:
            state = process.server.raft.state
            is_valid = process.clock.now_us() < state.lease.until_us
            is_newest = state.role is Role.LEADER and state.current_term >= newest
            assert is_newest or not is_valid, f"{process.name} has a read lease, and was replaced"

    def _check_match_index(self, process: Process) -> None:
        """Check that ``matchIndex`` agrees with the disks, and never decreases (§5.3)."""
        state = process.server.raft.state
        if process.history.match_index[0] != state.current_term:
            process.history.match_index = (state.current_term, {})
        known = process.history.match_index[1]
        for peer, progress in state.progress.items():
            index = progress.match_index
            before = known.get(peer, 0)
            if index == before:
                continue
            assert index > before, f"what matches at {peer} never falls: {index}"
            known[peer] = index
            disk = self.log_of(peer)
            # A later leader may have replaced the entry already.
            if disk is not None and disk.hard_state.current_term <= state.current_term:
                is_stored = disk.has(index, state.log.term_at(index))
                assert is_stored, f"matchIndex is {index}, and the disk of {peer} lacks it (§5.3)"
