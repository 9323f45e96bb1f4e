"""Executes queries: one key, or a page of a range, now or at an earlier revision.

Every result is charged to a budget of bytes. So a batch of a thousand large reads can neither
block a server nor fill its memory.
"""

from collections.abc import Iterator, Mapping
from itertools import filterfalse, islice
from operator import attrgetter
from typing import Any, Final

from raftcache.common.process.progress import report_progress
from raftcache.store.model.commands import (
    FilteredRange,
    Get,
    GetMany,
    Range,
    RangeWithCollections,
    ReverseRange,
    Stat,
)
from raftcache.store.model.records import Record, Span
from raftcache.store.model.results import (
    CollectionItem,
    CollectionStatResult,
    Failure,
    GetResult,
    Item,
    ItemWithLifetime,
    MixedRangeResult,
    RangeResult,
    SingleResult,
    StatResult,
    ValuesResult,
    wrong_type,
)

from .context import ITEM_OVERHEAD_BYTES, ExecutionContext, Handler

_UNDO_BYTES: Final = 32  # the cost of undoing one change of the history, in bytes of the budget

_MISSING: Final = GetResult()
_DEADLINE: Final = attrgetter("deadline_ms")
_STRING_OR_MISSING: Final = frozenset({bytes, type(None)})


def get(context: ExecutionContext, query: Get) -> SingleResult:
    """Read one key."""
    record = context.view.get(query.key)
    stats = context.stats
    counts = context.is_query or stats.counts_logged_reads
    if record is None:
        stats.misses += counts
        return _MISSING
    stats.hits += counts
    if (record.deadline_ms or stats.reports_all_reads) and stats.on_read is not None:
        stats.on_read(query.key, record)
    value = record.value
    if not isinstance(value, bytes):
        return wrong_type(value.type)
    if not context.fits_reply(value):
        return _too_large(context, "this value")
    ttl_ms = max(0, record.deadline_ms - context.now_ms) if record.deadline_ms else None
    return GetResult(
        True,
        value,
        record.mod_rev,
        record.create_rev,
        record.key_version,
        ttl_ms,
        record.session or None,
    )


def get_many(context: ExecutionContext, query: GetMany) -> SingleResult:
    """Read the values of keys, as :func:`get` would one by one."""
    stats = context.stats
    on_read = stats.on_read
    keys = query.keys
    records = list(map(context.view.get, keys))
    found = list(filter(None, records))
    stats.hits += len(found)
    stats.misses += len(keys) - len(found)
    if on_read is not None and (stats.reports_all_reads or any(map(_DEADLINE, found))):
        for key, record in zip(keys, records, strict=True):
            if record is not None and (record.deadline_ms or stats.reports_all_reads):
                on_read(key, record)
    values: list[Any] = [None if record is None else record.value for record in records]
    size = ITEM_OVERHEAD_BYTES * len(found) + sum(map(len, filter(None, values)))
    if size <= context.reply_budget and set(map(type, values)) <= _STRING_OR_MISSING:
        return ValuesResult(values, [])
    errors = []
    for position, value in enumerate(values):
        if type(value) not in _STRING_OR_MISSING:
            errors.append((position, wrong_type(value.type)))
        elif value is not None and not context.fits_reply(value):
            errors.append((position, _too_large(context, "this value")))
    for position, _ in errors:
        values[position] = None
    return ValuesResult(values, errors)


def stat(context: ExecutionContext, query: Stat) -> SingleResult:
    """Read the size and the deadline of a key. That does not count as a use of the key."""
    record = context.view.get(query.key)
    if record is None:
        return StatResult()
    deadline_ms = record.deadline_ms
    ttl_ms = max(0, deadline_ms - context.now_ms) if deadline_ms else None
    value = record.value
    fields = True, len(value), record.mod_rev, ttl_ms, deadline_ms, record.unix_ms
    if isinstance(value, bytes):
        return StatResult(*fields)
    return CollectionStatResult(*fields, value.type, value.length)


def get_range(
    context: ExecutionContext, query: Range, *, reverse: bool = False, containing: bytes = b""
) -> SingleResult:
    """Read a page of a range, or count its keys."""
    report_progress()
    view = context.view
    if context.reply_budget <= 0:
        return _too_large(context, "this range")
    span = Span(query.start, query.end)
    at_rev = view.store_rev if query.at_rev is None else query.at_rev
    flush_rev = 0
    if query.at_rev is not None:
        flush_rev = context.keyspace.flushed.last_rev_in(span, at_rev, is_query=context.is_query)
    if flush_rev or (
        at_rev < view.oldest_rev and not _is_unchanged_before_history(context, span, at_rev)
    ):
        oldest = max(view.oldest_rev, flush_rev)
        return Failure(
            "compacted",
            f"revision {at_rev} is no longer kept, only {oldest} and later: "
            "begin again, or continue without `at_rev` to see later changes",
            oldest=oldest,
        )
    if at_rev > view.store_rev:
        return Failure(
            "bad_request",
            f"`at_rev` {at_rev} is newer than this node's store_rev {view.store_rev}: "
            "ask a node that has it, or read linearizably",
        )
    context.reply_budget -= ITEM_OVERHEAD_BYTES + _UNDO_BYTES * (view.store_rev - at_rev)
    differs = view.undo(span, max(at_rev, view.oldest_rev))
    if query.count_only:
        return RangeResult([], view.count(span, differs), False, at_rev)
    if containing:
        items, more = _filtered_page(context, query, differs, containing)
    else:
        items, more = _page(context, query, view.scan(span, differs, reverse=reverse))
    is_mixed = not context.is_query and CollectionItem in map(type, items)
    kind: type[RangeResult] = MixedRangeResult if is_mixed else RangeResult
    return kind(items, len(items), more, at_rev)


def get_reverse_range(context: ExecutionContext, query: ReverseRange) -> SingleResult:
    """Read a page of a range from its end."""
    return get_range(context, query.range, reverse=True)


def get_filtered_range(context: ExecutionContext, query: FilteredRange) -> SingleResult:
    """List the keys of a page that contain a text."""
    return get_range(context, query.range, containing=query.text)


def _filtered_page(
    context: ExecutionContext, query: Range, differs: dict[bytes, Record | None], text: bytes
) -> tuple[list[Item], bool]:
    """Like :func:`_page`, but read the records only of the keys that are listed."""
    keyspace, limit = context.keyspace, query.limit
    unchanged = filterfalse(differs.__contains__, keyspace.keys_in(Span(query.start, query.end)))
    keys = sorted([*islice(unchanged, limit + 1), *filter(differs.get, differs)])
    has_more = len(keys) > limit
    last = keys[limit - 1] if has_more else None
    # `in` is much slower than `find`, because it first tries to take the text for a number.
    listed = [key for key in keys[:limit] if key.find(text) >= 0 or key is last]
    records: Any = ((key, differs.get(key) or keyspace.get(key)) for key in listed)
    items, is_full = _page(context, query, records)
    return items, has_more or is_full


def _is_unchanged_before_history(context: ExecutionContext, span: Span, at_rev: int) -> bool:
    """Return whether a key range can still be read at the compacted revision ``at_rev``.

    A read-only request can do so if the range is known to be unchanged between ``at_rev`` and the
    oldest revision of the history.
    """
    keyspace = context.keyspace
    return (
        context.is_query and keyspace.changed_keys.find(span, at_rev + 1, keyspace.oldest_rev) == []
    )


def _page(
    context: ExecutionContext, query: Range, records: Iterator[tuple[bytes, Record]]
) -> tuple[list[Item], bool]:
    """Return the items of a page, and whether the range has more.

    A page with values includes collections only if the request asks for them, and a page is never
    empty while more items follow. Logged batches contain such reads, so these rules can't change.
    """
    skips_collections = not query.keys_only and type(query) is Range
    size_max = min(context.limits.page_bytes, context.reply_budget)
    is_query, limit, has_values = context.is_query, query.limit, not query.keys_only
    items: list[Item] = []
    used = 0
    more = False
    for key, record in records:
        stored = record.value
        is_string = type(stored) is bytes
        value: Any = None
        size = ITEM_OVERHEAD_BYTES + len(key)
        if has_values and is_string:
            value = stored
            size += len(value)
        if (len(items) >= limit or used + size > size_max) and items:
            more = True
            break
        used += size
        if is_string and (
            type(record) is Record or not (is_query and (record.deadline_ms or record.session))
        ):
            items.append(Item(key, value, record.mod_rev, record.create_rev, record.key_version))
        elif is_string or not skips_collections:
            items.append(_detailed_item(key, value, record, context.now_ms))
        else:
            report_progress()
    if len(items) == 1 and context.fits_reply(value := items[0].value):
        used -= ITEM_OVERHEAD_BYTES + len(value or b"")  # fits_reply has accounted for the value.
    context.reply_budget -= used
    return items, more


def _detailed_item(key: bytes, value: bytes | None, record: Record, now_ms: int) -> Item:
    ttl_ms = max(0, record.deadline_ms - now_ms) if record.deadline_ms else None
    session = record.session or None
    fields = key, value, record.mod_rev, record.create_rev, record.key_version, ttl_ms, session
    if isinstance(record.value, bytes):
        return ItemWithLifetime(*fields)
    return CollectionItem(*fields, record.value.type, record.value.length, record.value.size)


def _too_large(context: ExecutionContext, what: str) -> Failure:
    return context.too_large(
        f"{what} does not fit in the reply any more: ask for it in a request of its own",
        f"the limit is {context.limits.reply_bytes >> 20} MiB",
    )


HANDLERS: Final[Mapping[type, Handler]] = {
    Get: get,
    GetMany: get_many,
    Stat: stat,
    Range: get_range,
    RangeWithCollections: get_range,
    ReverseRange: get_reverse_range,
    FilteredRange: get_filtered_range,
}
