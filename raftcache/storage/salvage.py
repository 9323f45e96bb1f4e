"""Finds the most recent data in the directories of a cluster that can't elect a leader.

A snapshot has only committed entries, so the newest sound snapshot of any node is the base. Two
logs that have an entry with the same index and term are equal up to it (§5.3), so the log of one
node can continue the snapshot or the log of another. The most up-to-date result is chosen (§5.4.1).

Nothing here changes or locks a directory.
"""

import errno
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from raftcache.errors import CorruptRecord, RaftCacheError
from raftcache.raft.configuration import Configuration, decode_configuration, majority, server_id_of
from raftcache.raft.types import Entry, EntryKind, Index, Term

from .advice import OtherFormat
from .directory import check_owner, refuse_lost_state
from .files import Files, join, read_file
from .identity import Identity
from .recovery import Recovery
from .snapshot_catalog import SnapshotCatalog
from .snapshot_file import StoredSnapshot
from .wal import decode_batches
from .wal_format import (
    SECTOR_BYTES,
    decode_segment_header,
    segment_check,
    segment_name,
    segment_number,
)
from .wal_index import SegmentSummary, WalBatch
from .wal_reader import LogReplay, intact_frames, segment_check_of_frames

_DAMAGE = {"ENOENT", "ENOTDIR", "EISDIR", "EINVAL", "EIO", "EBADMSG", "EUCLEAN"}
"""After any other error of the system, such as a missing permission, a file may be sound."""


class Position(NamedTuple):
    """The last entry of a log. The larger position is more up to date (§5.4.1)."""

    term: Term
    last_index: Index


class LogPart(NamedTuple):
    """Contiguous entries, and the nodes in whose logs they were found."""

    base: Position
    """The entry before the first."""
    entries: list[Entry]
    nodes: tuple[str, ...]

    @property
    def end(self) -> Position:
        """The last entry."""
        return (
            Position(self.entries[-1].term, self.entries[-1].index) if self.entries else self.base
        )

    def continued_by(self, other: "LogPart") -> "LogPart | None":
        """Return this part up to the base of ``other``, and then that; None if they don't meet."""
        shared = self._replace(entries=self.entries[: other.base.last_index - self.base.last_index])
        if shared.end != other.base:
            return None
        nodes = self.nodes + other.nodes if shared.entries else other.nodes
        return LogPart(self.base, shared.entries + other.entries, tuple(dict.fromkeys(nodes)))


@dataclass(slots=True)
class Findings:
    """What the directory of one node has."""

    identity: Identity | None = None
    snapshot: StoredSnapshot | None = None
    """Its newest sound snapshot."""
    end: Position | None = None
    """The last entry that can be read; None if there is no log."""
    is_damaged: bool = True
    """Whether the node can't start with this directory. Otherwise the log is complete."""
    lacks_snapshot: bool = False
    parts: list[LogPart] = field(default_factory=list)

    @property
    def snapshot_index(self) -> Index:
        """The last entry of its snapshot; 0 without a snapshot."""
        return 0 if self.snapshot is None else self.snapshot.meta.last_included_index


class Salvage(NamedTuple):
    """The data that can be recovered."""

    findings: dict[str, Findings]
    snapshot_node: str | None
    snapshot: StoredSnapshot | None
    log: LogPart
    """The entries after the snapshot. The last entries may never have been committed."""

    @property
    def configuration(self) -> Configuration:
        """The newest membership in the data."""
        for entry in reversed(self.log.entries):
            if entry.kind is EntryKind.CONFIGURATION:
                return decode_configuration(entry.data)
        if self.snapshot is not None:
            return self.snapshot.meta.configuration
        identities = [found.identity for found in self.findings.values() if found.identity]
        newest = max(identities, key=lambda identity: identity.configuration_index, default=None)
        return Configuration(voters=()) if newest is None else newest.configuration

    @property
    def newest_end(self) -> Position:
        """The newest entry in any directory, even if entries before it are lost."""
        return max([self.log.end, *(found.end for found in self.findings.values() if found.end)])

    @property
    def is_complete(self) -> bool:
        """Whether the data has every committed entry for certain.

        Such an entry is in the logs of a majority, so each majority must include a complete log.
        """
        complete = {
            server_id_of(name, found.identity.incarnation)
            for name, found in self.findings.items()
            if found.identity is not None and not found.is_damaged
        }
        configuration = self.configuration
        sets = [
            voters for voters in (configuration.voters, configuration.voters_outgoing) if voters
        ]
        are_covered = all(len(set(voters) - complete) < majority(len(voters)) for voters in sets)
        return bool(sets) and are_covered and self.log.end == self.newest_end


class Directory(NamedTuple):
    """The directory of a node. ``boot_id`` is that of its kernel."""

    files: Files
    path: str
    cluster_id: str
    boot_id: str
    has_diverged: bool = False
    """Whether the state of its node was wrong, so that its snapshots must not be used."""
    node_id: str = ""
    """The node that it belonged to, if the directory is given by another name."""


def salvage(directories: Mapping[str, Directory], notify: Callable[[str], None]) -> Salvage:
    """Read the directories, which are given by node, and combine what is sound in them.

    Raises:
        RaftCacheError, OSError: a file can't be read, although it may be sound.
    """
    findings = {}
    for name, directory in directories.items():
        notify(f"checking the files of {name}")
        findings[name] = _check(directory, name)
    newest = max(findings, key=lambda name: findings[name].snapshot_index)
    snapshot = findings[newest].snapshot
    term = 0 if snapshot is None else snapshot.meta.last_included_term
    base = Position(term, findings[newest].snapshot_index)
    for name, directory in directories.items():
        notify(f"reading the log of {name}")
        _LogReader(directory, name, findings[name], base.last_index).read()
    parts = [part for found in findings.values() for part in found.parts]
    return Salvage(findings, newest if snapshot else None, snapshot, _combine(base, parts))


def _combine(base: Position, parts: list[LogPart]) -> LogPart:
    """Return the most up-to-date log after ``base`` that these parts can form."""
    logs = [LogPart(base, [], ())]
    for part in sorted(parts, key=lambda part: part.base.last_index):
        if joined := next(filter(None, (log.continued_by(part) for log in logs)), None):
            logs.append(joined)
    return max(logs, key=lambda log: log.end)


def _check(directory: Directory, name: str) -> Findings:
    """Check a directory as the start of its node does, and find its newest sound snapshot."""
    files, path, cluster_id, boot_id, has_diverged, node_id = directory
    found = Findings()
    if has_diverged:
        return found
    with _tolerating_damage():
        found.identity = check_owner(files, path, cluster_id, node_id or name, None)
        refuse_lost_state(path, found.identity, boot_id)
        recovered = Recovery(files, path, found.identity, may_lack_snapshot=True).check()
        found.lacks_snapshot = recovered.lacks_snapshot
        found.snapshot = recovered.snapshot
        found.is_damaged = False
    found.snapshot = found.snapshot or _newest_snapshot(SnapshotCatalog(files, path, cluster_id))
    return found


def _newest_snapshot(catalog: SnapshotCatalog) -> StoredSnapshot | None:
    """Unlike :meth:`SnapshotCatalog.find`, also skip foreign files and unreadable blocks."""
    with _tolerating_damage():
        for position in catalog.positions():
            with _tolerating_damage(), closing(catalog.open(position)) as reader:
                return reader.verify()
    return None


class _LogReader:
    """Adds the sound parts of a log to the findings. A new part begins after each damage."""

    def __init__(self, directory: Directory, name: str, found: Findings, after: Index) -> None:
        self._directory = directory
        self._name = name
        self._found = found
        self._after = after
        self._log: LogReplay | None = None
        """The present part; None after damage, until a frame shows the position in the log."""
        self._next_frame: tuple[int, int] | None = None
        """The number and the chained checksum of the frame that continues the log."""
        self._is_of_cluster = found.identity is not None or found.snapshot is not None
        """Whether an intact file has shown that the directory belongs to the cluster."""

    def read(self) -> None:
        with _tolerating_damage():
            names = self._directory.files.names(self._directory.path)
            for segment in sorted(filter(None, map(segment_number, names))):
                with _tolerating_damage():
                    self._read_segment(join(self._directory.path, segment_name(segment)))
        self._end_part()

    def _read_segment(self, path: str) -> None:
        data = read_file(self._directory.files, path, bytes_max=2**31)
        try:
            header = decode_segment_header(data[:SECTOR_BYTES], path)
        except CorruptRecord:
            if self._is_of_cluster:
                self._read_frames(data, segment_check_of_frames(data))
            return
        self._is_of_cluster = header.cluster_id == self._directory.cluster_id
        if not self._is_of_cluster:
            return
        if self._log is None or (header.first_frame, header.chain) != self._next_frame:
            self._begin_part((header.last_index, header.last_term))
            self._next_frame = header.first_frame, header.chain
        self._read_frames(data, segment_check(data))

    def _read_frames(self, data: bytes, check: int) -> None:
        for frame, payload in intact_frames(data, check):
            if (frame.number, frame.chain) != self._next_frame:
                self._end_part()
            for batch in decode_batches(payload):
                self._take(batch)
            self._next_frame = frame.number + 1, frame.check
        if self._log is not None:
            self._log.forget_before(self._after)

    def _take(self, batch: WalBatch) -> None:
        if batch.base is not None:  # The snapshot that replaced the log may be damaged.
            self._begin_part(batch.base)
        elif self._log is None and batch.entries:
            # Only a no-op begins a term, so any other entry has the term of its predecessor.
            first = batch.entries[0]
            base_index = first.index if first.kind is EntryKind.NOOP else first.index - 1
            self._begin_part((0, 0) if first.index == 1 else (base_index, first.term))
        if self._log is not None and self._log.take(batch):
            self._end_part()

    def _begin_part(self, base: tuple[Index, Term]) -> None:
        self._end_part()
        self._log = LogReplay()
        self._log.start_after(base)
        self._log.wal_index.segments.append(SegmentSummary(0))

    def _end_part(self) -> None:
        log, found = self._log, self._found
        if log is None:
            return
        self._log = None
        last_index, last_term = log.wal_index.last
        found.end = Position(last_term, last_index)
        index = max(self._after, log.begin[0])
        if (term := log.term_at(index)) is not None:
            found.parts.append(
                LogPart(Position(term, index), log.entries_after(index), (self._name,))
            )


@contextmanager
def _tolerating_damage() -> Iterator[None]:
    """End the block if a file is damaged or missing."""
    try:
        yield
    except (RaftCacheError, OSError, msgspec.DecodeError) as error:
        cause = error.__cause__ or error
        number = cause.errno if isinstance(cause, OSError) else None
        if isinstance(error, OtherFormat) or (number and errno.errorcode[number] not in _DAMAGE):
            raise
