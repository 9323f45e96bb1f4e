"""Estimates the work and the memory of the actions on consumer groups."""

from typing import Final, TypeAlias

from raftcache.store.collections import actions, pages
from raftcache.store.collections.outcome import RESULT_BYTES_PER_WORK
from raftcache.store.collections.reads import check_size
from raftcache.store.collections.values import COLLECTION_BYTES, REMOVALS_BYTES, Collection

from .counters import entries_after
from .records import group_of, has_group

EXAMINED_PER_WORK: Final = 8
"""How many pending entries are read in the time of one write."""
STORING: Final = actions.DELIVERIES | {
    actions.SetLastId,
    actions.CreateGroup,
    actions.CreateConsumer,
    actions.RestorePending,
}
"""The actions that may need more memory."""

_PENDING_WORK: Final = 2
_RECORD_BYTES: Final = 72
"""The most bytes of a group, a consumer or a pending entry with its index, besides the names."""
_CHANGED_PAGES: Final = 4
"""A delivery changes a page for each kind of key, and each of these pages may be split."""
_FEW_ENTRIES: Final = 100
"""Up to this limit, a delivery is assumed to find its entries. Earlier writes may add them."""
_SMALL_DELIVERY: Final = 4
"""This many pending entries need only a small multiple of the size of their request."""
_STORING_PENDING: Final = actions.DELIVERIES | {actions.RestorePending}

_OnPending: TypeAlias = actions.Deliver | actions.Claim | actions.AutoClaim | actions.DeleteConsumer


def pending_work(action: _OnPending, count: int) -> int:
    """Return the work of changing pending entries, or refuse an action with too much work."""
    name_bytes = 2 * (len(action.group) + _consumer_bytes(action))
    work = count * (_PENDING_WORK + name_bytes // RESULT_BYTES_PER_WORK)
    check_size(work * RESULT_BYTES_PER_WORK)
    return work


def stores_many_pending(action: actions.Action) -> bool:
    """Return whether the pending entries that an action stores may be far larger than it is."""
    if type(action) is actions.Deliver:
        return action.limit is None or action.limit > _SMALL_DELIVERY
    return type(action) in _STORING_PENDING


def entries_offered(action: actions.Action) -> int:
    """Return how many more entries a delivery may find after an action."""
    if isinstance(action, (actions.CreateGroup, actions.SetGroupId)) and action.last_id is not None:
        return actions.ELEMENTS_MAX
    return int(type(action) is actions.AddEntry)


def pending_added(
    action: actions.Action, before: Collection | None = None, offered: int = 0
) -> int:
    """Return how many more pending entries an ``AutoClaim`` may find after an action."""
    if type(action) is actions.RestorePending:
        return len(action.elements)
    if type(action) is actions.Deliver or (type(action) is actions.Claim and action.force):
        return _pending_max(action, before, offered)
    return 0


def growth(action: actions.Action, before: Collection | None, offered: int = 0) -> int:
    """Estimate how many bytes of memory an action adds to the stream ``before``.

    ``offered`` is the sum of :func:`entries_offered` for the actions that are applied before it.
    For an ``AutoClaim``, it also includes their :func:`pending_added`.
    """
    if type(action) not in STORING:
        return 0
    if type(action) is actions.SetLastId:
        return COLLECTION_BYTES + REMOVALS_BYTES
    if type(action) is actions.RestorePending:
        count = 2 * len(action.elements)  # Each entry may have a new consumer.
        consumer_bytes = max([len(row[1]) for row in action.elements], default=0)
    else:
        count = 1 + _pending_max(action, before, offered)
        count += len(getattr(action, "others", ()))
        consumer_bytes = _consumer_bytes(action)
    name_bytes = len(getattr(action, "group", b"")) + consumer_bytes
    payload = count * (_RECORD_BYTES + 2 * name_bytes)
    new_pages = _CHANGED_PAGES + 3 * payload // pages.PAGE_BYTES_MAX
    new_pages += 8 * count // pages.PAGE_ITEMS_MAX
    return COLLECTION_BYTES + payload + new_pages * (pages.PAGE_BYTES + _RECORD_BYTES + name_bytes)


def _consumer_bytes(action: actions.Action) -> int:
    """Return the length of the longest name of a consumer in an action."""
    return max(map(len, (getattr(action, "consumer", b""), *getattr(action, "others", ()))))


def _pending_max(action: actions.Action, stream: Collection | None, offered: int) -> int:
    """Return how many pending entries an action may add, or give to another consumer."""
    if not isinstance(action, (actions.Deliver, actions.AutoClaim)):
        return len(getattr(action, "members", ()))
    if type(action) is actions.Deliver and (action.no_ack or action.after):
        return 0
    limit = actions.ELEMENTS_MAX if action.limit is None else action.limit
    available = 0
    if limit > _FEW_ENTRIES and stream is not None and has_group(stream, action.group):
        group = group_of(stream, action.group)
        is_claim = type(action) is actions.AutoClaim
        available = group.pending if is_claim else entries_after(stream, group.last_id).length
    return min(limit, actions.ELEMENTS_MAX, max(available + offered, _FEW_ENTRIES))
