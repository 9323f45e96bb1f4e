"""The ``groups`` topic of ``inspect``: the backlog of the consumer groups of all databases."""

from collections.abc import Iterable
from itertools import islice
from typing import Any, Final

from raftcache.common.formats.inspect_replies import GroupInfo
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.collections.consumer_groups.listings import group_rows
from raftcache.store.collections.consumer_groups.rows import GroupRow
from raftcache.store.collections.pages import items_of
from raftcache.store.collections.streams import unpack_id
from raftcache.store.collections.tree import page_at_rank
from raftcache.store.collections.values import Collection
from raftcache.store.machine import StateMachine
from raftcache.store.model.records import Record, Span
from raftcache.store.state.served_times import group_key, group_start_key

from .waiting_workers import ConnectedCounts

PAGE_GROUPS: Final = 200
"""A page ends after the stream with which it has this many groups. No stream lists more groups."""


class GroupReport:
    """Describes consumer groups at the cluster time ``time_ms``."""

    def __init__(
        self, store: StateMachine, time_ms: int, connected: ConnectedCounts | None = None
    ) -> None:
        self._connected = connected
        self._keyspace = store.keyspace
        self._served = store.served_times
        self._time_ms = time_ms

    def page(self, name: bytes, after: bytes) -> dict[str, Any]:
        """Return the groups of the next streams. If streams have this name, skip all others."""
        items: list[GroupInfo] = []
        has_more = False
        for examined, key in enumerate(self._streams(name, after)):
            if max(examined, len(items)) >= PAGE_GROUPS:
                return {"items": items, "has_more": has_more, "next": after}
            groups = list(islice(self._groups_of(key), PAGE_GROUPS + 1))
            items += groups[:PAGE_GROUPS]
            has_more |= len(groups) > PAGE_GROUPS
            after = key
        return {"items": items, "has_more": has_more, "next": None}

    def _streams(self, name: bytes, after: bytes) -> Iterable[bytes]:
        index = self._keyspace.table.streams
        if name and (named := index.keys & {prefix + name for prefix in REDIS_PREFIXES}):
            return sorted(key for key in named if key > after)
        return index.ordered.keys_in(Span(after + b"\0", None))

    def _groups_of(self, key: bytes) -> Iterable[GroupInfo]:
        record = self._keyspace.get(key)
        if record is None or not isinstance(stream := record.value, Collection):  # It was flushed.
            return
        prefix = next(filter(key.startswith, REDIS_PREFIXES))
        database, name = REDIS_PREFIXES.index(prefix), key.removeprefix(prefix)
        for row in group_rows(stream):
            served_ms = self._served.time_of(group_key(key, row.name))
            since_ms = max(
                self._served.known_since(key) if served_ms is None else served_ms,
                self._served.time_of(group_start_key(key, row.name)) or 0,
                self._has_entries_since(record, stream, row),
            )
            yield GroupInfo(
                database=database,
                key=name,
                group=row.name,
                lag=row.undelivered,
                pending=row.pending,
                consumers=row.consumers,
                last_served_ms=None if served_ms is None else self._time_ms - served_ms,
                unserved_ms=self._time_ms - since_ms,
                connected_workers=self._count_connected(database, name, row.name),
            )

    def _count_connected(self, database: int, name: bytes, group: bytes) -> int | None:
        if self._connected is None:
            return None
        return self._connected.get((database, name, "stream", group), 0)

    def _has_entries_since(self, record: Record, stream: Collection, row: GroupRow) -> int:
        """Estimate the cluster time since which a group has had its lag, or else pending entries.

        An ID has no cluster time. But the last entry is at least as old as the last change of the
        stream, and the IDs tell how much older the group's next entry is.
        """
        times = self._keyspace.times
        created_ms = times.time_of(record.create_rev) or 0
        if not row.undelivered:
            return created_ms if row.pending else self._time_ms
        next_id = _id_at(stream, stream.length - row.undelivered)
        older_ms: int = unpack_id(stream.last_id or next_id)[0] - unpack_id(next_id)[0]
        return max(created_ms, (times.time_of(record.mod_rev) or 0) - older_ms)


def _id_at(stream: Collection, rank: int) -> bytes:
    """Return the ID of an entry. A large entry has its own page, which is not read."""
    assert stream.root is not None, "the stream has this entry"
    _, page, first_rank = page_at_rank(stream.root, rank)
    return page.first if rank == first_rank else items_of(page.data)[2 * (rank - first_rank)]
