"""Lists consumer groups, consumers and pending entries.

A listing stops before a page that exceeds the size limit. Its work counts towards that limit, so a
search that finds few entries is truncated too.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, Literal, NamedTuple

from raftcache.store.collections.actions import (
    CountPending,
    DescribeStream,
    ListConsumers,
    ListGroupDetails,
    ListGroups,
    ListPending,
)
from raftcache.store.collections.outcome import RESULT_BYTES_PER_WORK, Outcome
from raftcache.store.collections.reads import RankRange, between_keys
from raftcache.store.collections.values import Collection

from . import counters, records
from .costs import EXAMINED_PER_WORK
from .records import CONSUMER, GROUP, ID_BYTES, OWNED, PENDING
from .rows import ConsumerRow, DetailRow, GroupRow, PendingRow, StreamRow, rows_bytes

_KINDS: Final[dict[bytes, Literal["consumer", "pending", "owned"]]] = {
    CONSUMER: "consumer",
    PENDING: "pending",
    OWNED: "owned",
}
_PAGE_WORK: Final = 2


class _Page(NamedTuple):
    """The rows that were made from the ``keys`` of one page."""

    keys: list[bytes]
    rows: Sequence[Any]

    @property
    def work(self) -> int:
        """The work of making the rows. A group or an indexed entry needs a further search."""
        needs_searches = self.keys[0].startswith((GROUP, OWNED))
        return _PAGE_WORK + len(self.keys) // (1 if needs_searches else EXAMINED_PER_WORK)


def describe_stream(
    stream: Collection, _action: DescribeStream, _now_ms: int, _room_bytes: int
) -> Outcome:
    """Return the counters of a stream."""
    if not stream.exists:
        raise records.MissingError
    row = StreamRow(
        counters.entries_added(stream),
        counters.max_deleted_id(stream),
        counters.first_id(stream),
        records.with_prefix(stream, GROUP).length,
    )
    return stream.stream_outcome(1, rows=[row])


def count_pending(
    stream: Collection, action: CountPending, _now_ms: int, _room_bytes: int
) -> Outcome:
    """Return the number of pending entries, and their lowest and highest IDs."""
    group = records.group_of(stream, action.group)
    ranks = records.with_prefix(stream, records.pending_prefix(action.group))
    ends = records.ids_in(ranks.narrowed(0, 1)) + records.ids_in(ranks.narrowed(0, 1, reverse=True))
    return stream.outcome(group.pending, members=ends)


def group_rows(stream: Collection) -> Iterator[GroupRow]:
    """Yield the consumer groups of a stream in the order of their names."""
    for keys, values in records.pages_in(records.with_prefix(stream, GROUP)):
        yield from _group_rows(stream, keys, values)


def list_groups(stream: Collection, action: ListGroups, _now_ms: int, room_bytes: int) -> Outcome:
    """List consumer groups."""
    if not stream.exists:
        raise records.MissingError
    ranks = records.with_prefix(stream, GROUP, action.start).narrowed(0, action.limit)
    pages = (
        _Page(keys, list(_group_rows(stream, keys, values)))
        for keys, values in records.pages_in(ranks)
    )
    return _collect(stream, pages, GROUP, room_bytes)


def _group_rows(stream: Collection, keys: list[bytes], values: list[bytes]) -> Iterator[GroupRow]:
    for key, group in zip(keys, map(records.decode_group, values), strict=True):
        yield GroupRow(
            key.removeprefix(GROUP),
            group.consumers,
            group.pending,
            group.last_id,
            group.entries_read,
            counters.lag_of(stream, group),
            counters.entries_after(stream, group.last_id).length,
        )


def list_consumers(
    stream: Collection, action: ListConsumers, now_ms: int, room_bytes: int
) -> Outcome:
    """List the consumers of a group."""
    records.group_of(stream, action.group)
    prefix = CONSUMER + records.with_length(action.group)
    ranks = records.with_prefix(stream, prefix, action.start).narrowed(0, action.limit)
    return _collect(stream, _consumer_pages(ranks, prefix, now_ms), prefix, room_bytes)


def _consumer_pages(ranks: RankRange, prefix: bytes, now_ms: int) -> Iterator[_Page]:
    for keys, values in records.pages_in(ranks):
        rows = [
            ConsumerRow(key[len(prefix) :], each.pending, records.idle_ms(each.seen_ms, now_ms))
            for key, each in zip(keys, map(records.decode_consumer, values), strict=True)
        ]
        yield _Page(keys, rows)


def list_pending(stream: Collection, action: ListPending, now_ms: int, room_bytes: int) -> Outcome:
    """List the pending entries of a group or of a consumer."""
    records.group_of(stream, action.group)
    prefix = records.pending_prefix(action.group, action.consumer)
    ranks = records.with_prefix(stream, prefix, action.start, action.end)
    if not action.min_idle_ms:
        ranks = ranks.narrowed(0, action.limit)
    pages = _pending_pages(stream, ranks, now_ms, action.min_idle_ms)
    return _collect(stream, pages, prefix, room_bytes, action.limit)


def _pending_pages(
    stream: Collection, ranks: RankRange, now_ms: int, min_idle_ms: int = 0
) -> Iterator[_Page]:
    found: Iterable[records.Pending]
    for keys, values in records.pages_in(ranks):
        if keys[0].startswith(OWNED):
            ids = [key[-ID_BYTES:] for key in keys]
            found = records.find_pending(stream, records.group_name_in(keys[0]), ids).values()
        else:
            found = map(records.decode_pending, values)
        rows = [
            PendingRow(
                key[-ID_BYTES:],
                each.consumer,
                records.idle_ms(each.delivered_ms, now_ms),
                each.deliveries,
            )
            for key, each in zip(keys, found, strict=True)
            if not min_idle_ms or now_ms - each.delivered_ms >= min_idle_ms
        ]
        yield _Page(keys, rows)


def list_details(
    stream: Collection, action: ListGroupDetails, now_ms: int, room_bytes: int
) -> Outcome:
    """List the consumers and the first pending entries of all groups."""
    return _collect(stream, _detail_pages(stream, action, now_ms), b"", room_bytes)


def _detail_pages(stream: Collection, action: ListGroupDetails, now_ms: int) -> Iterator[_Page]:
    rest = between_keys(stream.groups, max(action.start, CONSUMER), None)
    while rest.length:
        [key], _ = next(records.pages_in(rest.narrowed(0, 1)))
        kind, group = _KINDS[key[:1]], records.group_name_in(key)
        prefix = CONSUMER + records.with_length(group) if kind == "consumer" else key[:-ID_BYTES]
        section = records.with_prefix(stream, prefix)
        done = rest.start - section.start
        if kind == "consumer":
            pages = _consumer_pages(section.narrowed(done, None), prefix, now_ms)
        else:
            listed = section.narrowed(0, action.pending_max).narrowed(done, None)
            pages = _pending_pages(stream, listed, now_ms)
        yield _Page([key], ())  # Finding the section is work too.
        for keys, rows in pages:
            yield _Page(keys, [DetailRow(kind, group, row) for row in rows])
        rest = rest.narrowed(section.length - done, None)


def _collect(
    stream: Collection,
    pages: Iterable[_Page],
    prefix: bytes,
    room_bytes: int,
    limit: int | None = None,
) -> Outcome:
    """Return the rows of the first pages. The cursor is the next key without ``prefix``."""
    rows: list[Any] = []
    work = 0
    cursor = first_key = None
    for page in pages:
        first_key = first_key or page.keys[0]
        room_bytes -= rows_bytes(page.rows) + RESULT_BYTES_PER_WORK * page.work
        if room_bytes < 0 and page.keys[0] != first_key:
            cursor = page.keys[0].removeprefix(prefix)
            break
        rows += page.rows
        work += page.work
        if limit is not None and len(rows) >= limit:
            del rows[limit:]
            break
    return stream.stream_outcome(
        len(rows), more=cursor is not None, rows=rows, cursor=cursor, work=work
    )
