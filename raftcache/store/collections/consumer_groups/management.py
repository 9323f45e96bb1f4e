"""Creates, changes and removes consumer groups and consumers."""

from msgspec.structs import replace

from raftcache.common.process.progress import with_progress
from raftcache.store.collections.actions import (
    CreateConsumer,
    CreateGroup,
    DeleteConsumer,
    DestroyGroup,
    RestorePending,
    SetGroupId,
)
from raftcache.store.collections.outcome import Outcome
from raftcache.store.collections.reads import check_count
from raftcache.store.collections.sorted_tree import with_value
from raftcache.store.collections.tree import without_ranks
from raftcache.store.collections.values import NO_ID, Collection

from . import records
from .costs import pending_work
from .draft import GroupDraft
from .records import Group, MissingError, Pending


def create_group(
    stream: Collection, action: CreateGroup, _now_ms: int
) -> tuple[Collection, Outcome]:
    """Add a consumer group."""
    if not (stream.exists or action.creates_stream):
        raise MissingError
    if records.has_group(stream, action.group):
        return stream, stream.outcome(unmet="group_exists")
    last_id = stream.last_id or NO_ID
    group = Group(action.last_id or last_id, action.entries_read)
    groups, _ = with_value(stream.groups, records.GROUP + action.group, records.encode(group))
    after = replace(stream, last_id=last_id, groups=groups)
    return after, after.outcome(1)


def set_group_id(
    stream: Collection, action: SetGroupId, _now_ms: int
) -> tuple[Collection, Outcome]:
    """Set the ID after which a group continues."""
    draft = GroupDraft(stream, action.group)
    draft.group.last_id = action.last_id or stream.last_id or NO_ID
    draft.group.entries_read = action.entries_read
    return draft.finish(), stream.outcome(1)


def destroy_group(
    stream: Collection, action: DestroyGroup, _now_ms: int
) -> tuple[Collection, Outcome]:
    """Remove a group. Its consumers and pending entries are dropped without being read."""
    groups, old = with_value(stream.groups, records.GROUP + action.group, None)
    if old is None:
        raise MissingError
    after = stream.with_groups(groups)
    for kind in (records.CONSUMER, records.PENDING, records.OWNED):
        root, start, stop = records.with_prefix(after, kind + records.with_length(action.group))
        if root is not None:
            after = after.with_groups(without_ranks(root, start, stop, 2))
    return after, after.outcome(1)


def create_consumer(
    stream: Collection, action: CreateConsumer, now_ms: int
) -> tuple[Collection, Outcome]:
    """Add a consumer, unless it exists."""
    draft = GroupDraft(stream, action.group)
    if draft.find_consumer(action.consumer) is not None:
        return stream, stream.outcome()
    draft.see(action.consumer, now_ms - action.idle_ms)
    return draft.finish(), stream.outcome(1)


def delete_consumer(
    stream: Collection, action: DeleteConsumer, _now_ms: int
) -> tuple[Collection, Outcome]:
    """Remove the pending entries of a consumer, and then the consumer."""
    draft = GroupDraft(stream, action.group)
    consumer = draft.find_consumer(action.consumer)
    if consumer is None:
        return stream, stream.stream_outcome()
    owned = records.with_prefix(stream, records.pending_prefix(action.group, action.consumer))
    owned = owned.narrowed(0, action.limit)
    check_count(owned.length)
    work = pending_work(action, owned.length)
    old = Pending(action.consumer, 0, 0)
    for entry_id in with_progress(records.ids_in(owned)):
        draft.set_pending(entry_id, old, None)
    if not consumer.pending:
        draft.remove_consumer(action.consumer)
    return draft.finish(), stream.stream_outcome(owned.length, more=consumer.pending > 0, work=work)


def restore_pending(
    stream: Collection, action: RestorePending, now_ms: int
) -> tuple[Collection, Outcome]:
    """Store pending entries as they were listed."""
    draft = GroupDraft(stream, action.group)
    found = records.find_pending(stream, action.group, [row[0] for row in action.elements])
    for entry_id, consumer, idle_ms, deliveries in with_progress(action.elements):
        draft.consumer(consumer, now_ms)
        new = Pending(consumer, now_ms - idle_ms, deliveries)
        draft.set_pending(entry_id, found.get(entry_id), new)
        found[entry_id] = new
    return draft.finish(), stream.outcome(len(action.elements))
