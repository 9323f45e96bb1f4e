"""A simple implementation of consumer groups: plain dictionaries, which each action scans.

Each action changes a copy of the stream in place, and returns the fields of its outcome.
"""

from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from raftcache.client.requests.maps import Result
from raftcache.store.collections import actions as a

NO_ID: Final = bytes(16)


class ModelPending(NamedTuple):
    """An entry that was delivered and is not acknowledged."""

    consumer: bytes
    delivered_ms: int
    deliveries: int


@dataclass
class ModelGroup:
    """A consumer group."""

    last_id: bytes
    entries_read: int | None
    consumers: dict[bytes, int] = field(default_factory=dict)
    """When each consumer was last seen."""
    pending: dict[bytes, ModelPending] = field(default_factory=dict)

    def ids_of(self, consumer: bytes | None) -> list[bytes]:
        """Return the pending entries of a consumer, or of all consumers, in order."""
        owners = ((entry_id, entry.consumer) for entry_id, entry in self.pending.items())
        return sorted(entry_id for entry_id, owner in owners if consumer in {None, owner})


@dataclass
class StreamDraft:
    """A stream while an action is executed. Without a ``last_id``, it does not exist."""

    entries: dict[bytes, bytes]
    last_id: bytes | None
    added: int
    max_deleted_id: bytes
    groups: dict[bytes, ModelGroup]
    now_ms: int

    def ids_after(self, start: bytes) -> list[bytes]:
        """Return the IDs of the entries after an ID."""
        return [entry_id for entry_id in self.entries if entry_id > start]

    def has_gap_from(self, start: bytes) -> bool:
        """Return whether an entry was deleted at or after both this ID and the first entry."""
        return bool(self.entries) and self.max_deleted_id >= max(start, min(self.entries))

    def count_up_to(self, entry_id: bytes) -> int | None:
        """Return how many entries were ever added up to an ID, in the cases that Redis knows."""
        if not self.added or entry_id == self.last_id:
            return self.added
        if entry_id > min(self.entries, default=self.last_id or NO_ID) or self.has_gap_from(NO_ID):
            return None
        return self.added - len(self.ids_after(entry_id))

    def lag_of(self, group: ModelGroup) -> int | None:
        """Return Redis' estimate of the entries that a group has not read."""
        read = group.entries_read
        if read is None or not self.added or self.has_gap_from(group.last_id):
            read = self.count_up_to(group.last_id)
        return None if read is None else self.added - read

    def shown(self, ids: list[bytes], *, just_ids: bool = False) -> Result:
        """Return the fields of an outcome with these entries."""
        values = None if just_ids else list(map(self.entries.get, ids))
        return {"count": len(ids), "members": ids, "values": values}


def execute_on_groups(stream: StreamDraft, action: Any) -> Result:
    """Execute an action of ``GROUP_ACTIONS``."""
    if stream.last_id is None:
        if not getattr(action, "creates_stream", False):
            return {"unmet": "no_stream"}
        stream.last_id = NO_ID
    if type(action) in _ON_STREAM:
        return _ON_STREAM[type(action)](stream, action)
    if action.group not in stream.groups:
        return {"unmet": "no_group"}
    return _ON_GROUP[type(action)](stream, stream.groups[action.group], action)


def _set_last_id(stream: StreamDraft, action: a.SetLastId) -> Result:
    if stream.ids_after(action.last_id):
        return {"unmet": "id_too_small"}
    if action.entries_added is not None:
        if action.entries_added < len(stream.entries):
            return {"unmet": "too_few_added"}
        stream.added = action.entries_added
    stream.last_id = action.last_id
    stream.max_deleted_id = action.max_deleted_id or stream.max_deleted_id
    return {"count": 1}


def _create_group(stream: StreamDraft, action: a.CreateGroup) -> Result:
    if action.group in stream.groups:
        return {"unmet": "group_exists"}
    group = stream.groups[action.group] = ModelGroup(NO_ID, None)
    return _set_group_id(stream, group, action)


def _set_group_id(
    stream: StreamDraft, group: ModelGroup, action: a.SetGroupId | a.CreateGroup
) -> Result:
    group.last_id = action.last_id or stream.last_id or NO_ID
    group.entries_read = action.entries_read
    return {"count": 1}


def _destroy_group(stream: StreamDraft, _: ModelGroup, action: a.DestroyGroup) -> Result:
    del stream.groups[action.group]
    return {"count": 1}


def _create_consumer(stream: StreamDraft, group: ModelGroup, action: a.CreateConsumer) -> Result:
    if action.consumer in group.consumers:
        return {}
    group.consumers[action.consumer] = stream.now_ms - action.idle_ms
    return {"count": 1}


def _delete_consumer(_: StreamDraft, group: ModelGroup, action: a.DeleteConsumer) -> Result:
    removed = group.ids_of(action.consumer)[: action.limit]
    for entry_id in removed:
        del group.pending[entry_id]
    has_more = bool(group.ids_of(action.consumer))
    if not has_more:
        group.consumers.pop(action.consumer, None)
    return {"count": len(removed), "more": has_more}


def _deliver(stream: StreamDraft, group: ModelGroup, action: a.Deliver) -> Result:
    if action.after is None:
        available = stream.ids_after(group.last_id)
    else:
        available = [each for each in group.ids_of(action.consumer) if each > action.after]
        group.consumers.setdefault(action.consumer, stream.now_ms)
    ids = available[: action.limit]
    consumers = [action.consumer, *action.others]
    for position, entry_id in enumerate(ids):
        consumer = consumers[position * len(consumers) // (action.limit or len(ids))]
        group.consumers[consumer] = stream.now_ms
        if action.after is None:
            _advance(stream, group, entry_id)
            if not action.no_ack:
                group.pending[entry_id] = ModelPending(consumer, stream.now_ms, 1)
        elif entry_id in stream.entries:
            deliveries = group.pending[entry_id].deliveries + 1
            group.pending[entry_id] = ModelPending(action.consumer, stream.now_ms, deliveries)
    remaining = len(available) - len(ids)
    return stream.shown(ids) | {"remaining": remaining, "cursor": max(ids, default=None)}


def _advance(stream: StreamDraft, group: ModelGroup, entry_id: bytes) -> None:
    group.last_id = entry_id
    if group.entries_read is None or stream.has_gap_from(entry_id):
        group.entries_read = stream.count_up_to(entry_id)
    else:
        group.entries_read += 1


def _acknowledge(_: StreamDraft, group: ModelGroup, action: a.Acknowledge) -> Result:
    return {"count": sum(group.pending.pop(each, None) is not None for each in action.members)}


def _claim(stream: StreamDraft, group: ModelGroup, action: a.Claim) -> Result:
    group.last_id = max(group.last_id, action.last_id or NO_ID)
    claimed, deleted = [], []
    for entry_id in action.members:
        old = group.pending.get(entry_id)
        if entry_id not in stream.entries:
            if group.pending.pop(entry_id, None):
                deleted.append(entry_id)
        elif stream.now_ms - old.delivered_ms >= action.min_idle_ms if old else action.force:
            counted = (old.deliveries if old else 1) + (not action.just_ids)
            deliveries = counted if action.deliveries is None else action.deliveries
            delivered_ms = stream.now_ms - action.idle_ms
            group.pending[entry_id] = ModelPending(action.consumer, delivered_ms, deliveries)
            group.consumers[action.consumer] = stream.now_ms
            claimed.append(entry_id)
    shown = stream.shown(claimed, just_ids=action.just_ids)
    return shown | {"count": len(claimed) + len(deleted), "deleted": deleted}


def _auto_claim(stream: StreamDraft, group: ModelGroup, action: a.AutoClaim) -> Result:
    unexamined = [entry_id for entry_id in group.ids_of(None) if entry_id >= action.start]
    chosen: list[bytes] = []
    for entry_id in unexamined[: action.examined_max]:
        if len(chosen) < action.limit:
            unexamined.remove(entry_id)
            idle_ms = stream.now_ms - group.pending[entry_id].delivered_ms
            if idle_ms >= action.min_idle_ms or entry_id not in stream.entries:
                chosen.append(entry_id)
    claim = a.Claim(action.group, action.consumer, chosen, just_ids=action.just_ids)
    return _claim(stream, group, claim) | {"cursor": min(unexamined, default=None)}


def _restore_pending(stream: StreamDraft, group: ModelGroup, action: a.RestorePending) -> Result:
    for entry_id, consumer, idle_ms, deliveries in action.elements:
        group.consumers.setdefault(consumer, stream.now_ms)
        group.pending[entry_id] = ModelPending(consumer, stream.now_ms - idle_ms, deliveries)
    return {"count": len(action.elements)}


def _preview(stream: StreamDraft, action: a.Preview) -> Result:
    trial = deepcopy(stream)
    fields = execute_on_groups(trial, action.write)
    if trial != stream or fields.get("count"):
        return {"updated": 1}
    if "unmet" in fields:
        return {"unmet": fields["unmet"]}
    return {"cursor": fields["cursor"]} if "cursor" in fields else {}


def _describe_stream(stream: StreamDraft, _: a.DescribeStream) -> Result:
    first_id = min(stream.entries, default=NO_ID)
    row = [stream.added, stream.max_deleted_id, first_id, len(stream.groups)]
    return {"count": 1, "rows": [row]}


def _list_groups(stream: StreamDraft, action: a.ListGroups) -> Result:
    def row(name: bytes) -> list[Any]:
        group = stream.groups[name]
        sizes = (len(group.consumers), len(group.pending))
        backlog = (stream.lag_of(group), len(stream.ids_after(group.last_id)))
        return [name, *sizes, group.last_id, group.entries_read, *backlog]

    return _listed(map(row, stream.groups), action)


def _list_consumers(stream: StreamDraft, group: ModelGroup, action: a.ListConsumers) -> Result:
    rows = (
        [name, len(group.ids_of(name)), stream.now_ms - seen_ms]
        for name, seen_ms in group.consumers.items()
    )
    return _listed(rows, action)


def _list_pending(stream: StreamDraft, group: ModelGroup, action: a.ListPending) -> Result:
    rows = (
        [entry_id, consumer, stream.now_ms - delivered_ms, deliveries]
        for entry_id, (consumer, delivered_ms, deliveries) in group.pending.items()
        if action.consumer in {None, consumer} and entry_id <= (action.end or entry_id)
        if stream.now_ms - delivered_ms >= action.min_idle_ms
    )
    return _listed(rows, action)


def _listed(
    rows: Iterator[list[Any]], action: a.ListGroups | a.ListConsumers | a.ListPending
) -> Result:
    selected = sorted(row for row in rows if row[0] >= action.start)[: action.limit]
    return {"count": len(selected), "rows": selected}


def _count_pending(_stream: StreamDraft, group: ModelGroup, _: a.CountPending) -> Result:
    ids = group.ids_of(None)
    return {"count": len(ids), "members": ids[:1] + ids[-1:]}


_ON_STREAM: Final[dict[type, Callable[[StreamDraft, Any], Result]]] = {
    a.SetLastId: _set_last_id,
    a.CreateGroup: _create_group,
    a.Preview: _preview,
    a.DescribeStream: _describe_stream,
    a.ListGroups: _list_groups,
}
_ON_GROUP: Final[dict[type, Callable[[StreamDraft, ModelGroup, Any], Result]]] = {
    a.SetGroupId: _set_group_id,
    a.DestroyGroup: _destroy_group,
    a.CreateConsumer: _create_consumer,
    a.DeleteConsumer: _delete_consumer,
    a.Deliver: _deliver,
    a.Acknowledge: _acknowledge,
    a.Claim: _claim,
    a.AutoClaim: _auto_claim,
    a.RestorePending: _restore_pending,
    a.ListConsumers: _list_consumers,
    a.ListPending: _list_pending,
    a.CountPending: _count_pending,
}
