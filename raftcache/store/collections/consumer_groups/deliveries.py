"""Delivers, claims and acknowledges the entries of a stream."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftcache.common.process.progress import with_progress
from raftcache.limits import INT64_MAX
from raftcache.store.collections.actions import (
    ELEMENTS_MAX,
    Acknowledge,
    AutoClaim,
    Claim,
    Deliver,
    Preview,
)
from raftcache.store.collections.outcome import (
    RESULT_BYTES_MAX,
    RESULT_BYTES_PER_WORK,
    Outcome,
    StreamOutcome,
)
from raftcache.store.collections.reads import RankRange, check_count, check_size
from raftcache.store.collections.sorted_tree import existing_keys, look_up
from raftcache.store.collections.values import Collection

from . import records
from .costs import EXAMINED_PER_WORK, pending_work
from .counters import entries_after, entries_read_after
from .draft import GroupDraft
from .records import ID_BYTES, Pending

_SHARED_BYTES_MAX: Final = RESULT_BYTES_MAX // 4
"""The limit for a delivery to several consumers. The others must not make the first fail."""


def deliver(stream: Collection, action: Deliver, now_ms: int) -> tuple[Collection, Outcome]:
    """Deliver new entries, or a consumer's pending entries."""
    draft = GroupDraft(stream, action.group)
    if action.after is not None:
        return _deliver_again(stream, draft, action, action.after, now_ms)
    group = draft.group
    available = entries_after(stream, group.last_id)
    share = available.length if action.limit is None else action.limit // (1 + len(action.others))
    if not (share and available.length):
        return stream, stream.stream_outcome(members=[], values=[])
    ids, values = _read_shares(available.narrowed(0, action.limit), share, action)
    count = len(ids)
    work = pending_work(action, count)
    group.entries_read = entries_read_after(stream, group.entries_read, ids)
    group.last_id = ids[-1]
    is_rewound = ids[0] <= group.pending_id_max and not action.no_ack
    earlier = records.find_pending(stream, action.group, ids) if is_rewound else {}
    consumers = with_progress([action.consumer, *action.others])
    for start, consumer in zip(range(0, count, share), consumers, strict=False):
        draft.see(consumer, now_ms)
        new = Pending(consumer, now_ms, 1)
        for entry_id in () if action.no_ack else with_progress(ids[start : start + share]):
            draft.set_pending(entry_id, earlier.get(entry_id), new)
    remaining = available.length - count
    return draft.finish(), stream.stream_outcome(
        count, members=ids, values=values, cursor=ids[-1], remaining=remaining, work=work
    )


def _deliver_again(
    stream: Collection, draft: GroupDraft, action: Deliver, after: bytes, now_ms: int
) -> tuple[Collection, Outcome]:
    prefix = records.pending_prefix(action.group, action.consumer)
    available = records.with_prefix(stream, prefix, after + b"\0")
    taken = available.narrowed(0, action.limit)
    check_count(taken.length)
    work = pending_work(action, taken.length)
    ids = records.ids_in(taken)
    entries = _find_entries(stream, ids)
    if ids or draft.find_consumer(action.consumer) is None:
        draft.see(action.consumer, now_ms)
    found = records.find_pending(stream, action.group, list(entries))
    for entry_id, old in with_progress(list(found.items())):
        new = Pending(action.consumer, now_ms, min(old.deliveries + 1, INT64_MAX))
        draft.set_pending(entry_id, old, new)
    return draft.finish(), stream.stream_outcome(
        len(ids),
        members=ids,
        values=list(map(entries.get, ids)),
        cursor=ids[-1] if ids else None,
        remaining=available.length - len(ids),
        work=work,
    )


def _read_shares(ranks: RankRange, share: int, action: Deliver) -> tuple[list[bytes], list[bytes]]:
    """Return the IDs and the values of the first share, and of further shares that are small."""
    check_count(ranks.length)
    work_bytes = RESULT_BYTES_PER_WORK * pending_work(action, 1)
    ids: list[bytes] = []
    values: list[bytes] = []
    size = 0
    for page_ids, page_values in records.pages_in(ranks):
        check_size(size)
        ids += page_ids
        values += page_values
        size += sum(map(len, page_values)) + work_bytes * len(page_ids)
        if size > _SHARED_BYTES_MAX and len(ids) >= share:
            count = max(1, (len(ids) - len(page_ids)) // share) * share
            return ids[:count], values[:count]
    return ids, values


def _find_entries(stream: Collection, ids: Sequence[bytes]) -> dict[bytes, bytes]:
    """Return the values of the entries that exist, unless no result could hold them."""
    entries = {}
    size = 0
    for entry_id, _, value in look_up(stream.root, ids):
        check_size(size)
        entries[entry_id] = value
        size += len(value)
    return entries


def acknowledge(
    stream: Collection, action: Acknowledge, _now_ms: int
) -> tuple[Collection, Outcome]:
    """Remove pending entries."""
    draft = GroupDraft(stream, action.group)
    found = records.find_pending(stream, action.group, action.members)
    count = len(found)
    missing = []
    for position, entry_id in enumerate(with_progress(action.members)):
        if entry_id in found:
            draft.set_pending(entry_id, found.pop(entry_id), None)
        else:
            missing.append(position)
    numbers = missing if action.reports_missing else None
    return draft.finish() if count else stream, stream.outcome(count, numbers=numbers)


def claim(stream: Collection, action: Claim, now_ms: int) -> tuple[Collection, StreamOutcome]:
    """Give pending entries to a consumer, in the order of their IDs in the action."""
    draft = GroupDraft(stream, action.group)
    draft.group.last_id = max(draft.group.last_id, action.last_id or b"")
    work = pending_work(action, len(action.members))
    existing = existing_keys(stream.root, action.members)
    found = records.find_pending(stream, action.group, action.members)
    claimed, deleted = [], []
    for entry_id in with_progress(action.members):
        old = found.get(entry_id)
        if entry_id not in existing:
            if old is not None:
                draft.set_pending(entry_id, found.pop(entry_id), None)
                deleted.append(entry_id)
        elif action.force if old is None else _is_idle(old, action, now_ms):
            draft.see(action.consumer, now_ms)
            found[entry_id] = _claimed(old, action, now_ms)
            draft.set_pending(entry_id, old, found[entry_id])
            claimed.append(entry_id)
    values = None if action.just_ids else list(map(_find_entries(stream, claimed).get, claimed))
    return draft.finish(), stream.stream_outcome(
        len(claimed) + len(deleted), members=claimed, values=values, deleted=deleted, work=work
    )


def _is_idle(pending: Pending, action: Claim | AutoClaim, now_ms: int) -> bool:
    return records.idle_ms(pending.delivered_ms, now_ms) >= action.min_idle_ms


def _claimed(old: Pending | None, action: Claim, now_ms: int) -> Pending:
    deliveries = action.deliveries
    if deliveries is None:
        deliveries = (1 if old is None else old.deliveries) + (not action.just_ids)
    return Pending(action.consumer, now_ms - action.idle_ms, min(deliveries, INT64_MAX))


def auto_claim(stream: Collection, action: AutoClaim, now_ms: int) -> tuple[Collection, Outcome]:
    """Claim the next pending entries that are idle, and remove the deleted entries among them."""
    ids, scan = _scan(stream, action, now_ms)
    chosen = Claim(action.group, action.consumer, ids, just_ids=action.just_ids)
    after, outcome = claim(stream, chosen, now_ms)
    work = outcome.work + scan.work
    return after, replace(outcome, cursor=scan.cursor, work=work)


def _scan(stream: Collection, action: AutoClaim, now_ms: int) -> tuple[list[bytes], StreamOutcome]:
    """Return the IDs of the idle and the deleted entries, and an outcome with the cursor."""
    records.group_of(stream, action.group)
    available = records.with_prefix(stream, records.pending_prefix(action.group), action.start)
    due: list[bytes] = []
    examined = 0
    for keys, values in records.pages_in(available.narrowed(0, action.examined_max)):
        ids = [key[-ID_BYTES:] for key in keys]
        existing = existing_keys(stream.root, ids)
        for entry_id, pending in zip(ids, map(records.decode_pending, values), strict=True):
            if len(due) < action.limit:
                examined += 1
                if entry_id not in existing or _is_idle(pending, action, now_ms):
                    due.append(entry_id)
        check_count(examined)
        if len(due) == action.limit:
            break
    following = records.ids_in(available.narrowed(examined, 1))
    return due, stream.stream_outcome(
        cursor=following[0] if following else None,
        work=examined // EXAMINED_PER_WORK,
    )


def preview(stream: Collection, action: Preview, now_ms: int, _room_bytes: int) -> Outcome:
    """Find out whether a write would change anything, without the work of changing it."""
    write = action.write
    if isinstance(write, AutoClaim):
        examined_max = min(write.examined_max, ELEMENTS_MAX)
        search = replace(write, limit=min(write.limit, 1), examined_max=examined_max)
        due, outcome = _scan(stream, search, now_ms)
        is_incomplete = examined_max < write.examined_max and outcome.cursor is not None
        return replace(outcome, updated=int(bool(due) or is_incomplete))
    draft = GroupDraft(stream, write.group)
    if write.after is None:
        remaining = entries_after(stream, draft.group.last_id).length
        return stream.stream_outcome(updated=min(remaining, 1), remaining=remaining)
    prefix = records.pending_prefix(write.group, write.consumer)
    remaining = records.with_prefix(stream, prefix, write.after + b"\0").length
    changes = remaining > 0 or draft.find_consumer(write.consumer) is None
    return stream.stream_outcome(updated=int(changes), remaining=remaining)
