"""Limits how long one group or transaction searches lists; part of command version 7.

A group can't be stopped halfway, so the limit is checked in advance. Each search is charged the
full size that its list has before the group starts.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftcache.common.process.progress import with_progress
from raftcache.store.collections.actions import Find
from raftcache.store.collections.pages import PAGE_ITEMS_MAX
from raftcache.store.collections.work import SEARCHES
from raftcache.store.model.commands import CollectionRead, CollectionWrite, Group, Part
from raftcache.store.model.results import CollectionResult, Failure, SingleResult

from .context import ExecutionContext

SEARCHED_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The maximum total size of the searched lists. A single search is always allowed."""

TOO_MANY_SEARCHES: Final = Failure(
    "too_large",
    f"one transaction searches at most {SEARCHED_BYTES_MAX} bytes of lists, and each search counts "
    "with the size of its list: nothing was changed; send fewer searches at once",
)

COMPARED_ELEMENTS_MAX: Final = 10_000_000
"""The most elements that the ``Find`` actions of a nested group may compare; part of version 8.

A search skips pages without a match, but must decode every page with a match. A search with many
matches is therefore slower than the size of its list suggests.
"""
TOO_MANY_COMPARISONS: Final = Failure(
    "too_large",
    f"one transaction that writes compares at most {COMPARED_ELEMENTS_MAX} elements to find their "
    "positions: nothing was changed; send fewer searches at once",
)

_MAY_SEARCH: Final = frozenset({CollectionRead, CollectionWrite, Group})


def search_too_much(context: ExecutionContext, ops: Sequence[Part]) -> bool:
    """Return whether these operations search more than ``SEARCHED_BYTES_MAX`` of lists."""
    if _MAY_SEARCH.isdisjoint(map(type, ops)):
        return False
    records = map(context.view.get, _searched_keys(ops))
    sizes = [len(record.value) for record in records if record is not None]
    return len(sizes) > 1 and sum(sizes) > SEARCHED_BYTES_MAX


def compared_elements(op: CollectionRead, result: SingleResult) -> int:
    """Return an upper bound for the number of elements that a ``Find`` has compared."""
    if type(op.action) is not Find or type(result) is not CollectionResult:
        return 0
    matches = op.action.offset + result.outcome.count
    return min(result.outcome.length, PAGE_ITEMS_MAX * matches)


def _searched_keys(ops: Sequence[Part]) -> Iterator[bytes]:
    for op in with_progress(ops):
        if type(op) is Group:
            yield from _searched_keys(op.ops)
        elif (type(op) is CollectionRead or type(op) is CollectionWrite) and type(
            op.action
        ) in SEARCHES:
            yield op.key
