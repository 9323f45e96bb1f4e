"""The index of the log: which entries are in which segments.

The writer and the reader use the same checks, so nothing is written that the reader would refuse.
"""

from dataclasses import dataclass, field

import msgspec

from raftcache.raft.types import Entry, HardState, Index, Term

from .files import FileStatus


class WalBatch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of one ``Ready``, written atomically."""

    hard_state: HardState | None
    """The new term and vote, or None if they have not changed."""
    entries: list[Entry]
    """Contiguous. They replace the entries of the log from ``entries[0].index`` on."""
    base: tuple[Index, Term] | None = None
    """The log restarts after this position, without its former entries (Figure 13, rule 7). Assumes
    that a snapshot of that position is published."""
    freed: int = 0
    """The segments up to this number may be deleted, because a snapshot contains their entries."""


@dataclass(slots=True)
class SegmentSummary:
    """One segment of the log."""

    segment: int
    """The number of the segment."""
    used_bytes: int = 0
    """The size of its file; 0 for the segment that is written to."""
    last_index: Index = 0
    """The highest index of its valid entries; 0 if there are none."""
    verified: FileStatus | None = None
    """The file that is known to contain the sealed segment."""


@dataclass(slots=True)
class WalIndex:
    """The state of a log after the batches so far."""

    hard_state: HardState = field(default_factory=HardState)
    last: tuple[Index, Term] = (0, 0)
    """Index and term of the newest entry, or of the position before the first."""
    base: tuple[Index, Term] | None = None
    """The position after which the log restarted; None: it did not."""
    freed: int = 0
    """The highest ``freed`` of the batches."""
    segments: list[SegmentSummary] = field(default_factory=list)
    """Oldest first; the last segment is written to."""

    def find_problem(self, batches: list[WalBatch]) -> str:
        """Return why these batches can't come next, or an empty string."""
        term = self.hard_state.current_term
        last = self.last[0]
        base = self.base[0] if self.base else 0
        for batch in batches:
            if batch.hard_state is not None:
                if batch.hard_state.current_term < term:
                    return "the term decreases"
                term = batch.hard_state.current_term
            if batch.base is not None:
                if batch.base[0] < max(base, 1):
                    return f"a log that restarted after {base} restarts after {batch.base[0]}"
                base = last = batch.base[0]
            if batch.entries:
                first = batch.entries[0].index
                if not base < first <= last + 1:
                    return f"entry {first} follows entry {last}"
                last = batch.entries[-1].index
                if last - first + 1 != len(batch.entries):
                    return "entries are not contiguous"
        return ""

    def take(self, batch: WalBatch) -> None:
        """Apply a batch for which :meth:`find_problem` finds none."""
        if batch.hard_state is not None:
            self.hard_state = batch.hard_state
        if batch.freed:
            self.freed = max(self.freed, batch.freed)
        if batch.base is not None:
            self.base = self.last = batch.base
            for segment in self.segments:
                segment.last_index = 0
        if batch.entries:
            newest = batch.entries[-1]
            self.last = (newest.index, newest.term)
            self.segments[-1].last_index = newest.index
