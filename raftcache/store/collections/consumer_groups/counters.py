"""The counters of a stream, and the estimates ``entries-read`` and ``lag`` that Redis derives.

A stream counts its removed entries, not its added entries. A stream from before version 9
therefore needs no conversion: it looks like a stream that has never lost an entry.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from raftcache.common.process.progress import with_progress
from raftcache.limits import INT64_MAX
from raftcache.store.collections.actions import AddEntry, Remove, SetLastId, WriteAction
from raftcache.store.collections.outcome import Outcome
from raftcache.store.collections.reads import RankRange, between_keys
from raftcache.store.collections.sorted_tree import look_up
from raftcache.store.collections.values import NO_ID, NO_REMOVALS, Collection, Removals

from .records import Group, MissingError


def with_removals_counted(before: Collection, action: WriteAction, after: Collection) -> Collection:
    """Add the entries that an action has removed to the counters of the changed stream."""
    count = before.length + (type(action) is AddEntry) - after.length
    if after is before or not count:
        return after
    earlier = before.removals or NO_REMOVALS
    highest = earlier.max_deleted_id
    if type(action) is Remove:
        highest = max(highest, *(key for key, _, _ in look_up(before.root, action.members)))
    return replace(after, removals=Removals(earlier.count + count, highest))


def set_last_id(stream: Collection, action: SetLastId, _now_ms: int) -> tuple[Collection, Outcome]:
    """Set the last ID and the counters of a stream."""
    if not (stream.exists or action.creates_stream):
        raise MissingError
    if entries_after(stream, action.last_id).length:
        return stream, stream.outcome(unmet="id_too_small")
    added = entries_added(stream) if action.entries_added is None else action.entries_added
    if added < stream.length:
        return stream, stream.outcome(unmet="too_few_added")
    removals = Removals(added - stream.length, action.max_deleted_id or max_deleted_id(stream))
    after = replace(
        stream, last_id=action.last_id, removals=None if removals == NO_REMOVALS else removals
    )
    return after, after.outcome(1)


def entries_after(stream: Collection, entry_id: bytes) -> RankRange:
    """Return the entries with a higher ID."""
    if entry_id >= (stream.last_id or NO_ID):
        return RankRange(None, 0, 0)
    return between_keys(stream.root, entry_id + b"\0", None)


def entries_added(stream: Collection) -> int:
    """Return how many entries a stream has ever had."""
    return min(stream.length + (stream.removals or NO_REMOVALS).count, INT64_MAX)


def max_deleted_id(stream: Collection) -> bytes:
    """Return the highest ID that was deleted by name. Trimming does not count."""
    return (stream.removals or NO_REMOVALS).max_deleted_id


def first_id(stream: Collection) -> bytes:
    """Return the ID of the first entry."""
    return NO_ID if stream.root is None else stream.root.first


def lag_of(stream: Collection, group: Group) -> int | None:
    """Return Redis' estimate of how many entries a group has yet to read."""
    added = entries_added(stream)
    read = group.entries_read
    if read is None or not added or _has_hole_from(stream, group.last_id):
        read = _added_up_to(stream, group.last_id)
    return None if read is None else added - read


def entries_read_after(stream: Collection, read: int | None, ids: Sequence[bytes]) -> int | None:
    """Return a group's ``entries_read`` after it has read the entries with these ascending IDs."""
    for position, entry_id in enumerate(with_progress(ids)):
        if read is not None and not _has_hole_from(stream, entry_id):
            return min(read + len(ids) - position, INT64_MAX)
        read = _added_up_to(stream, entry_id)
    return read


def _has_hole_from(stream: Collection, entry_id: bytes) -> bool:
    """Return whether an entry was deleted behind the first entry, with this ID or a higher ID."""
    deleted = max_deleted_id(stream)
    return (
        deleted != NO_ID and stream.root is not None and deleted >= max(stream.root.first, entry_id)
    )


def _added_up_to(stream: Collection, entry_id: bytes) -> int | None:
    """Return how many entries were added up to an ID. Redis knows that only at a stream's ends."""
    added, last_id, first = entries_added(stream), stream.last_id or NO_ID, first_id(stream)
    if not added or entry_id == last_id or (entry_id < last_id and not stream.length):
        return added
    if entry_id > first or _has_hole_from(stream, first):
        return None
    return added - stream.length + (entry_id == first)
