"""The data that is certainly on the disks of the nodes, and whether a majority has something."""

from collections.abc import Callable

from raftcache.raft.configuration import Configuration
from raftcache.raft.types import HardState, Index, ServerId, Term
from raftcache.storage.recovery import Recovered
from raftcache.storage.wal import WalBatch


def have_majority(configuration: Configuration, has: Callable[[ServerId], bool]) -> bool:
    """Return whether ``has`` is true for a majority of the voters; if joint, of both halves (§6).

    The product has its own implementation: the checks must not share its mistakes.
    """
    halves = [configuration.voters]
    if configuration.voters_outgoing:
        halves.append(configuration.voters_outgoing)
    return all(2 * sum(map(has, half)) > len(half) for half in halves)


class DurableLog:
    """The data that is certainly on a node's disk: synced, or recovered since.

    Args:
        newest_snapshot: returns the last index of the newest snapshot on the disk.
    """

    def __init__(self, newest_snapshot: Callable[[], Index]) -> None:
        self.hard_state = HardState()
        self.votes: dict[Term, ServerId] = {}
        """Every vote that was ever on the disk."""
        self.base: Index = 0
        """Entries after this index were written one by one; a snapshot has the earlier ones."""
        self.terms: list[Term] = []
        self.restarted: Index = 0
        """The index after which the log last restarted: it can't continue from older snapshots."""
        self.newest_snapshot = newest_snapshot

    @property
    def last_index(self) -> Index:
        """The last entry in the log itself."""
        return self.base + len(self.terms)

    def reset(self, recovered: Recovered) -> None:
        """Start again with the recovered state."""
        self._set_hard_state(recovered.hard_state)
        base, term = recovered.base
        # With another term, the synced entries were replaced.
        if base > self.base and self.term_at(base) != term:
            # That write may have been on the disk already, though its sync was not reported.
            self.restarted = base
        self.base = base
        self.terms = [entry.term for entry in recovered.entries]

    def add(self, batches: list[WalBatch]) -> None:
        """Add synced batches."""
        for batch in batches:
            if batch.hard_state is not None:
                check_hard_state(self.hard_state, batch.hard_state)
                self._set_hard_state(batch.hard_state)
            if batch.base is not None:
                self.base, self.terms = batch.base[0], []
                self.restarted = self.base
                assert self.newest_snapshot() >= self.base, "no snapshot reaches the log's start"
            if batch.entries:
                del self.terms[batch.entries[0].index - self.base - 1 :]
                self.terms += [entry.term for entry in batch.entries]

    def _set_hard_state(self, hard_state: HardState) -> None:
        self.hard_state = hard_state
        if hard_state.voted_for is not None:
            self.votes[hard_state.current_term] = hard_state.voted_for

    def term_at(self, index: Index) -> Term | None:
        """Return the term of an entry in the log; None for others."""
        position = index - self.base - 1
        return self.terms[position] if 0 <= position < len(self.terms) else None

    def has(self, index: Index, term: Term | None = None) -> bool:
        """Return whether the log or a snapshot has an entry.

        Args:
            index: the entry's index.
            term: the entry's term; None: unknown.
        """
        if term is None:
            is_in_log = index <= self.last_index
        else:
            is_in_log = index <= self.base or self.term_at(index) == term
        return is_in_log or index <= self.newest_snapshot()


def check_hard_state(before: HardState, after: HardState) -> None:
    """Check that neither the term falls, nor a vote within a term changes."""
    assert after.current_term >= before.current_term, "the term on a disk never falls"
    if after.current_term == before.current_term and before.voted_for is not None:
        assert after.voted_for == before.voted_for, "the vote on a disk never changes in a term"
