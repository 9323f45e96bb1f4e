"""Limits the time for which one group or transaction searches lists; part of version 7.

It can't stop halfway, so each search counts with the whole size that its list has at the start.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from ...common.progress import with_progress
from ..collections.actions import Find, Insert, RemoveEqual
from ..model.commands import CollectionRead, CollectionWrite, Group
from ..model.results import Failure
from .context import ExecutionContext

SEARCHES: Final = frozenset({Find, Insert, RemoveEqual})
SEARCHED_BYTES_MAX: Final = 1024 * 1024 * 1024
"""A single search is allowed whatever its size."""

TOO_MANY_SEARCHES: Final = Failure(
    "too_large",
    f"one transaction searches at most {SEARCHED_BYTES_MAX} bytes of lists, and each search counts "
    "with the size of its list: nothing was changed; send fewer searches at once",
)

_MAY_SEARCH: Final = frozenset({CollectionRead, CollectionWrite, Group})


def search_too_much(context: ExecutionContext, ops: Sequence[Any]) -> bool:
    """Return whether these operations exceed the limit."""
    if _MAY_SEARCH.isdisjoint(map(type, ops)):
        return False
    records = map(context.view.get, _searched_keys(ops))
    sizes = [len(record.value) for record in records if record is not None]
    return len(sizes) > 1 and sum(sizes) > SEARCHED_BYTES_MAX


def _searched_keys(ops: Sequence[Any]) -> Iterator[bytes]:
    for op in with_progress(ops):
        if type(op) is Group:
            yield from _searched_keys(op.ops)
        elif type(op) in _MAY_SEARCH and type(op.action) in SEARCHES:
            yield op.key
