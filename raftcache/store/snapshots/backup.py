"""Turns the slices of a snapshot into those of a backup, which has only the data that exists.

- Left out are the history, cached replies, flushes, open transactions, the keys of WATCH tokens,
  and keys that are flushed or expired but not freed yet. A restore would discard all of them.
- Sessions stay, because bound keys and unacknowledged pops refer to them. Each request that a
  session has executed counts as acknowledged, so it can never be executed again.
- A backup is a valid snapshot in the version of its source. The release that wrote the source can
  therefore restore it.
- A slice of records is encoded again only if it loses a record. One value is in memory at a time.
"""

from collections.abc import Iterable, Iterator
from itertools import compress
from typing import Any, Final, NoReturn, TypeAlias, assert_never

import msgspec
from msgspec.structs import replace

from raftcache.checksum import crc32
from raftcache.store.model.records import (
    DIGEST_BYTES,
    MASK,
    Span,
    pack_digests,
    state_digest,
    unpack_digests,
    version_digest,
)
from raftcache.store.state.flushed_keys import FlushedKeys, LargeFlush
from raftcache.store.state.reply_cache import Session
from raftcache.store.state.sessions import Sessions
from raftcache.store.state.watch_tokens import WatchTokens

from .format import (
    AnyChanges,
    AnyRecords,
    BaseKeys,
    Changes,
    Clock,
    CorruptSnapshot,
    DatedChanges,
    Digests,
    End,
    FlushRow,
    Header,
    HistorySize,
    LastBackup,
    MarkedKeys,
    Pages,
    Records,
    RecordsWithCollections,
    RecordsWithDigests,
    ReplacedPages,
    SessionNames,
    SessionRecords,
    SessionRow,
    SessionRows,
    Slice,
    TimedRecords,
    Times,
    TransactionRow,
    ValueFragment,
    columns_of,
    decode_slice,
    encode_slice,
)

_StateSlice: TypeAlias = (
    Header
    | Clock
    | HistorySize
    | LastBackup
    | SessionNames
    | FlushRow
    | AnyChanges
    | MarkedKeys
    | Times
    | BaseKeys
    | TransactionRow
    | ReplacedPages
    | Digests
    | End
)
"""The type checker demands a decision about each new kind of slice."""

_LONGEST: Final = MASK
"""Stands for a number that is not known yet. No number has a longer encoding."""
_split_fields: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class BackupFilter:
    """Makes one backup in two passes: :meth:`draft`, and then :meth:`complete`.

    ``taken_ms`` is the cluster time at which the snapshot was taken. It may be later than the time
    of the snapshot's last entry.
    """

    def __init__(self, taken_ms: int) -> None:
        self._taken_ms = taken_ms
        self._header = Header(0, 0, 0, 0, 0, 0)
        self._clock = Clock(0, 0, 1)
        self._number = 0
        """The number of the snapshot's present slice."""
        self._fragments: list[ValueFragment] = []
        """The beginning of the first value of the next slice."""
        self._page_numbers: list[int] = []
        """The slices in the draft with pages of the next record."""
        self._dropped_numbers: set[int] = set()
        """The slices in the draft with pages of records that were left out."""
        self._flushed = FlushedKeys()
        self._sessions = _AcknowledgedSessions()
        self._tokens = WatchTokens()
        self._in_transaction = False
        self._unflushed_count = 0
        self._key_count = 0
        self._digest_sum = 0

    def draft(self, snapshot: Iterable[bytes]) -> Iterator[bytes]:
        """Yield what the backup keeps of each slice, under the number that the slice has now.

        The pages of a collection precede its key, so the draft has the pages of all collections.

        Raises:
            SnapshotError: the snapshot is damaged, or of a newer version.
        """
        checksum = 0
        has_ended = False
        for data in snapshot:
            made = decode_slice(data, self._number)
            if has_ended:
                self._refuse("bytes follow after the last slice")
            if isinstance(made, End):
                self._check_end(made, checksum)
                has_ended = True
            checksum = crc32(data, checksum)
            for kept in self._filter(made):
                yield data if kept is made else encode_slice(kept)
            self._number += 1
        if not has_ended:
            self._refuse("the snapshot ends here, without its last slice")

    def complete(self, draft: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the slices of the backup. No slice is longer than it is in the draft."""
        number = checksum = 0
        for data in draft:
            fields: list[Any] = _split_fields(data)
            kind = msgspec.msgpack.decode(fields[0])
            if kind == Header.__struct_config__.tag:
                fields = list(_split_fields(encode_slice(self._backup_header())))
            elif msgspec.msgpack.decode(fields[1]) in self._dropped_numbers:
                continue
            elif kind == End.__struct_config__.tag:
                fields[1:] = number, checksum
            else:
                fields[1] = number
            completed = encode_slice(fields)
            assert len(completed) <= len(data), "the backup can overwrite its draft"
            yield completed
            number += 1
            checksum = crc32(completed, checksum)

    def _filter(self, made: Slice) -> list[Slice]:
        """Return the slices that the draft gets for a slice of the snapshot."""
        if isinstance(made, ValueFragment):
            self._fragments.append(made)
            return []
        fragments, self._fragments = self._fragments, []
        if isinstance(made, SessionRows):
            self._sessions.read(made)
            return []
        kept = self._sessions.take_slices()
        if isinstance(made, Pages | Records | TimedRecords | SessionRecords):
            return kept if self._in_transaction else kept + self._existing_data(fragments, made)
        return kept + self._needed_state(made)

    def _needed_state(self, made: _StateSlice) -> list[Slice]:
        """Return what a restore needs of a slice without data."""
        kept: list[Slice] = []
        match made:
            case Header():
                self._header = made
                kept = [replace(made, oldest_rev=made.store_rev, digest=_LONGEST)]
            case Clock():
                self._clock = made
                kept = [made]
            case HistorySize() | SessionNames() | Times():
                kept = [made]
            case FlushRow():
                flush = LargeFlush(Span(made.start, made.end), made.rev, made.keeps_recipes)
                self._flushed.add(flush, is_finished=made.is_finished)
            case MarkedKeys():
                kept = [] if self._tokens.last else [replace(made, marks=[])]
                self._tokens.last = made.last
            case TransactionRow():
                self._in_transaction = True
            case End():
                kept = [replace(made, checksum=_LONGEST)]
            case Changes() | DatedChanges() | BaseKeys() | ReplacedPages() | Digests():
                pass
            case LastBackup():
                pass  # A restored cluster is a new cluster, which has no backup yet.
            case _:
                assert_never(made)
        return kept

    def _existing_data(
        self, fragments: list[ValueFragment], made: AnyRecords | Pages
    ) -> list[Slice]:
        """Return the pages or the existing records of a slice, after their fragments."""
        if isinstance(made, Pages):
            self._page_numbers += range(made.number - len(fragments), made.number + 1)
            return [*fragments, made]
        digests = _digests_of(made, fragments)
        page_numbers, self._page_numbers = self._page_numbers, []
        exists = self._find_existing(made)
        if not all(exists):
            digests = list(compress(digests, exists))
            made = _selected(made, exists, digests)
            if not exists[0]:
                self._dropped_numbers.update(page_numbers)
                fragments = []
        self._key_count += len(digests)
        self._digest_sum += sum(digests)
        return [*fragments, made] if digests else []

    def _find_existing(self, made: AnyRecords) -> list[bool]:
        """Return for each record whether it is neither flushed nor expired."""
        columns = columns_of(made)
        exists = [True] * len(made.keys)
        if self._flushed.unfinished:
            flushes = map(self._flushed.flush_of, made.keys, made.mod_revs, columns.lifetimes()[-1])
            exists = [flush is None for flush in flushes]
        self._unflushed_count += sum(exists)
        now_ms = max(self._clock.time_ms, self._taken_ms)
        if min(filter(None, columns.deadlines_ms), default=now_ms + 1) <= now_ms:
            pairs = zip(exists, columns.deadlines_ms, strict=True)
            exists = [is_there and not 0 < deadline <= now_ms for is_there, deadline in pairs]
        return exists

    def _backup_header(self) -> Header:
        header, clock = self._header, self._clock
        digest_sum = self._digest_sum + self._sessions.digest + self._tokens.digest()
        digest_sum += version_digest(clock.command_version)
        digest = state_digest(digest_sum, header.store_rev, clock.time_ms)
        return replace(
            header, oldest_rev=header.store_rev, key_count=self._key_count, digest=digest
        )

    def _check_end(self, end: End, checksum: int) -> None:
        if end.checksum != checksum:
            self._refuse("the checksum over all slices does not match")
        if self._unflushed_count != self._header.key_count:
            self._refuse(f"it has {self._unflushed_count} keys, not {self._header.key_count}")

    def _refuse(self, what: str) -> NoReturn:
        raise CorruptSnapshot(
            f"slice {self._number} of a snapshot does not fit: {what}", number=self._number
        )


class _AcknowledgedSessions:
    """Collects the sessions, and acknowledges every request that has a cached reply."""

    def __init__(self) -> None:
        self.digest = 0
        self._last_slice: SessionRows | None = None
        self._rows: dict[int, SessionRow] = {}

    def read(self, made: SessionRows) -> None:
        """Read the next slice, which may continue a session with later replies."""
        self._last_slice = made
        for row in made.rows:
            ack = max([row.ack, *map(_last_seq, row.seqs, row.digests)])
            self._rows[row.session_id] = SessionRow(row.session_id, row.ttl_ms, row.renewed_ms, ack)

    def take_slices(self) -> list[Slice]:
        """Return one slice with all sessions, unless none were read or they were taken before."""
        made, self._last_slice = self._last_slice, None
        if made is None:
            return []
        sessions = Sessions()
        sessions.last_id, sessions.floor_ms = made.last_id, made.floor_ms
        for row in self._rows.values():
            sessions.add(Session(row.session_id, row.ttl_ms, row.renewed_ms, row.ack))
        self.digest = sessions.digest()
        return [replace(made, rows=list(self._rows.values()))]


def _last_seq(seq: int, digest: int | bytes) -> int:
    """Return the sequence number of a cached reply, or the last number of a range of replies."""
    return seq + len(digest) // DIGEST_BYTES - 1 if isinstance(digest, bytes) else seq


def _digests_of(made: AnyRecords, fragments: list[ValueFragment]) -> list[int]:
    """Return the digests of the records. Slices before version 6 do not store them."""
    if isinstance(made, RecordsWithDigests):
        return list(unpack_digests(made.digests))
    columns = columns_of(made)
    if fragments:
        first = b"".join([*(fragment.data for fragment in fragments), made.values[0]])
        columns = columns._replace(values=[first, *made.values[1:]])
    return columns.digests(made.keys)


def _selected(made: AnyRecords, exists: list[bool], digests: list[int]) -> AnyRecords:
    """Return a slice with only the records that exist, which have these digests."""
    fields: dict[str, Any] = {
        name: list(compress(column, exists))
        for name, column in msgspec.structs.asdict(made).items()
        if isinstance(column, list)
    }
    if isinstance(made, RecordsWithDigests):
        fields["digests"] = pack_digests(digests)
    if isinstance(made, RecordsWithCollections):
        collections = set(made.collections)
        kept = compress(range(len(exists)), exists)
        fields["collections"] = [new for new, old in enumerate(kept) if old in collections]
    return replace(made, **fields)
