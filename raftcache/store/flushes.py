"""Executes flushes, which remove any number of keys at one revision.

A flush of few keys is an ordinary deletion. A large one reads only the names of its keys, and moves
them out of the order of keys. Their records are freed later (``flushed_keys``).
"""

from collections.abc import Mapping
from itertools import chain, islice
from typing import Final

from ..common.lock_keys import is_delay_key
from ..common.progress import report_progress, with_progress
from ..operations import PINNED_SUFFIX
from .commands import Flush
from .containers import OrderedKeys
from .context import ExecutionContext, Handler
from .flushed_keys import LargeFlush, special_keys
from .keyspace import Keyspace
from .records import Record, Span
from .results import DeleteRangeResult, Failure, SingleResult
from .transactions import DELETED_MAX

LISTED_MAX: Final = DELETED_MAX
"""A flush of more keys does not list them in the history; part of command version 7."""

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
        return _delete(context, items)
    if view is not context.keyspace:  # A dry run counts on no memory that is freed later.
        return _TOO_MANY
    return _flush_many(context, command, span)


def _flush_many(context: ExecutionContext, command: Flush, span: Span) -> SingleResult:
    keyspace = context.keyspace
    keeps_recipes = command.keep == "recipes"
    ordinary, special = _divide(keyspace, span, keeps_recipes=keeps_recipes)
    deleted: list[tuple[bytes, Record]] = []
    for key in with_progress(special):
        record = _record(keyspace, key)
        if not _stays(command, key, record):
            deleted.append((key, record))
            if len(deleted) > context.delete_budget:
                return _TOO_MANY
    count = len(deleted) + len(ordinary)
    if not ordinary or count <= min(context.delete_budget, LISTED_MAX):
        deleted += [(key, _record(keyspace, key)) for key in ordinary]
        return _delete(context, sorted(deleted))
    context.delete_budget -= len(deleted)
    large = LargeFlush(span, keyspace.store_rev + 1, keeps_recipes, ordinary)
    keyspace.flush(large, special, deleted)
    return DeleteRangeResult(count)


def _divide(
    keyspace: Keyspace, span: Span, *, keeps_recipes: bool
) -> tuple[OrderedKeys, list[bytes]]:
    """Return the ordinary keys of a range, and those that are bound or have special names."""
    sessions = filter(None, map(keyspace.sessions.get, keyspace.sessions.ids()))
    bound = {*chain.from_iterable(session.keys for session in sessions)}
    ordinary = OrderedKeys()
    special: list[bytes] = []
    keys = keyspace.keys_in(span)
    while part := [*islice(keys, _PART_KEYS)]:
        found = special_keys(part, keeps_recipes=keeps_recipes)
        if bound:
            found |= bound.intersection(part)
        special += sorted(found)
        ordinary.append_sorted([key for key in part if key not in found] if found else part)
        report_progress()
    return ordinary, special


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
    return is_pinned or is_delay_key(key, record.value)


def _record(keyspace: Keyspace, key: bytes) -> Record:
    record = keyspace.get(key)
    assert record is not None, "the key was just listed"
    return record


HANDLERS: Final[Mapping[type, Handler]] = {Flush: flush}
