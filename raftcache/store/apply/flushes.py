"""Executes flushes, which remove any number of keys at one revision.

A small flush is an ordinary deletion. A large flush removes its range from the key index and frees
the records later (``state.flushed_keys``). *Special* keys can't be freed lazily, so each is either
kept or deleted immediately. A key is special if the flush may have to keep it, or if a session or
the job index refers to it.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import filterfalse, islice
from typing import Final

from raftcache.common.formats.job_keys import COUNTER, parse_key
from raftcache.common.formats.lock_keys import DELAY_FOLDER, is_delay_key
from raftcache.common.process.progress import report_progress, with_progress
from raftcache.operations import PINNED_SUFFIX
from raftcache.store.model.commands import Flush
from raftcache.store.model.records import Record, Span
from raftcache.store.model.results import DeleteRangeResult, Failure, SingleResult
from raftcache.store.state.flushed_keys import may_be_of_recipe
from raftcache.store.state.keyspace import Keyspace

from .context import ExecutionContext, Handler
from .transactions import DELETED_MAX
from .unacknowledged_pops import drop_unacknowledged

LISTED_MAX: Final = DELETED_MAX
"""The most keys whose deletion a flush records in the history; part of command version 7."""

_PART_KEYS: Final = 1_000
_TOO_MANY: Final = Failure(
    "too_large",
    f"one request deletes at most {DELETED_MAX} keys of sessions and work queues by ranges: "
    "nothing was deleted; delete parts of the range, by narrower bounds",
)


def flush(context: ExecutionContext, command: Flush) -> SingleResult:
    """Remove all keys of a range that the command does not keep, at one revision."""
    view = context.view
    span = Span(command.start, command.end)
    if view.count(span, {}) <= min(context.delete_budget, LISTED_MAX):
        items = [item for item in view.scan(span, {}) if not _stays(command, *item)]
        result = _delete(context, items)
    elif view is not context.keyspace:  # A dry run must not count memory that is freed later.
        return _TOO_MANY
    else:
        result = _flush_many(context, command, span)
    if result is not _TOO_MANY:
        drop_unacknowledged(view, span)
    return result


def _flush_many(context: ExecutionContext, command: Flush, span: Span) -> SingleResult:
    keyspace = context.keyspace
    keeps_recipes = command.keep == "recipes"
    special = _special_keys(keyspace, span, keeps_recipes=keeps_recipes)
    deleted: list[tuple[bytes, Record]] = []
    for key in with_progress(list(special)):
        record = _record(keyspace, key)
        if not _stays(command, key, record):
            deleted.append((key, record))
            if len(deleted) > context.delete_budget:
                return _TOO_MANY
    ordinary = keyspace.count(span, {}) - len(special)
    count = len(deleted) + ordinary
    if not ordinary or count <= min(context.delete_budget, LISTED_MAX):
        keys = islice(filterfalse(special.__contains__, keyspace.keys_in(span)), ordinary)
        return _delete(context, sorted(deleted + [(key, _record(keyspace, key)) for key in keys]))
    context.delete_budget -= len(deleted)
    keyspace.flush(span, list(special), sorted(deleted), keeps_recipes=keeps_recipes)
    return DeleteRangeResult(count)


def _special_keys(keyspace: Keyspace, span: Span, *, keeps_recipes: bool) -> dict[bytes, None]:
    """Return a range's ephemeral and work queue keys; with ``keeps_recipes``, all recipe keys."""
    named: Iterable[bytes] = ()
    if keeps_recipes:
        named = _with_recipe_names(keyspace, span)
    elif keyspace.table.pinned_bytes:
        named = (key for key in _with_recipe_names(keyspace, span) if _is_of_queue(keyspace, key))
    special = dict.fromkeys(named)
    for session in filter(None, map(keyspace.sessions.get, with_progress(keyspace.sessions.ids()))):
        special |= {key: None for key in with_progress(list(session.keys)) if key in span}
    return special


def _with_recipe_names(keyspace: Keyspace, span: Span) -> Iterator[bytes]:
    keys = keyspace.keys_in(span)
    while part := list(islice(keys, _PART_KEYS)):
        names = b"".join(part)
        if PINNED_SUFFIX in names or DELAY_FOLDER in names:
            yield from filter(may_be_of_recipe, part)
        report_progress()


def _is_of_queue(keyspace: Keyspace, key: bytes) -> bool:
    """Return whether a key is a work queue's pinned job counter, or a pinned key of a job."""
    is_named = key.endswith(PINNED_SUFFIX) and (key.endswith(COUNTER) or parse_key(key) is not None)
    return is_named and not _record(keyspace, key).deadline_ms


def _delete(context: ExecutionContext, items: list[tuple[bytes, Record]]) -> SingleResult:
    report_progress()
    context.delete_budget -= len(items)
    if items:
        context.view.remove_all(items)
    return DeleteRangeResult(len(items))


def _stays(command: Flush, key: bytes, record: Record) -> bool:
    if record.session:
        return command.keep != "nothing"
    if command.keep != "recipes":
        return False
    is_pinned = key.endswith(PINNED_SUFFIX) and not record.deadline_ms
    return is_pinned or (isinstance(record.value, bytes) and is_delay_key(key, record.value))


def _record(keyspace: Keyspace, key: bytes) -> Record:
    record = keyspace.get(key)
    assert record is not None, "the key was just listed"
    return record


HANDLERS: Final[Mapping[type, Handler]] = {Flush: flush}
