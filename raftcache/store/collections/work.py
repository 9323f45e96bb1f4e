"""Estimates how long an action on a collection takes; part of command version 8.

The unit of work is one write of a short string. The estimate assumes the worst case, in which each
affected member of a sorted tree is on a different page.
"""

from typing import Final

from . import actions
from .actions import READ_ACTIONS, CollectionType
from .outcome import Outcome
from .reads import select
from .values import Collection

CHUNK_WORK: Final = 2_500
"""The work limit for one chunk of a large transaction."""
ACTION_WORK: Final = 2
"""The work of an action besides its elements."""
SEARCHED_BYTES_PER_WORK: Final = 2_048

_ELEMENT_WORK: Final = {"list": 1, "hash": 8, "set": 8, "stream": 8, "zset": 16}
"""The work of changing ``_ELEMENTS`` elements."""
_ELEMENTS: Final = 4
REMOVALS: Final = frozenset({actions.Pop, actions.PopRandom, actions.RemoveRange})
"""The actions whose work a client can't know in advance."""
REMOVAL_WORK_MAX: Final = actions.ELEMENTS_MAX * _ELEMENT_WORK["zset"] // _ELEMENTS
"""The total work limit for a nested group's removals. It equals the largest single removal."""
SEARCHES: Final = frozenset({actions.Find, actions.Insert, actions.RemoveEqual})


def elements_per_chunk(kind: CollectionType) -> int:
    """Return how many elements an action can change within the work of one chunk."""
    return max(1, (CHUNK_WORK - ACTION_WORK) * _ELEMENTS // _ELEMENT_WORK[kind])


def action_work(
    kind: CollectionType | None, action: actions.Action, found: Collection | None = None
) -> int:
    """Estimate the work of an action on the collection ``found``, in writes of short strings.

    If ``found`` is None, the estimate uses only the action's fields.
    """
    if type(action) in SEARCHES and found is not None:
        return ACTION_WORK + found.size // SEARCHED_BYTES_PER_WORK
    count = _element_count(action, found)
    if kind is None or type(action) in READ_ACTIONS:
        return ACTION_WORK + count
    return ACTION_WORK + count * _ELEMENT_WORK[kind] // _ELEMENTS


def removal_work(action: actions.Action, outcome: Outcome) -> int:
    """Return the work that a pop or a range removal has done, based on its outcome."""
    kind = outcome.collection_type
    if type(action) is actions.RemoveRange and not (kind == "zset" and outcome.length):
        return 0  # Other ranges, and a whole sorted set, are dropped at once.
    return outcome.count * _ELEMENT_WORK[kind] // _ELEMENTS if kind else 0


def _element_count(action: actions.Action, found: Collection | None) -> int:
    if named := getattr(action, "members", None) or getattr(action, "elements", None):
        return len(named)
    if found is None:
        return 1
    if type(action) is actions.RemoveRange and found.type == "zset":
        count = select(found, action.selection).length
        count = count if action.limit is None else min(count, action.limit)
        return count if count < found.length else 1  # The whole set is dropped at once.
    count = getattr(action, "count", 1)
    return count if getattr(action, "repeats", False) else min(count, found.length)
