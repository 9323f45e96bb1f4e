"""The ``backlog`` topic of ``inspect``: queue lengths, waiting workers and last-served times."""

from collections import Counter
from collections.abc import Iterator, Mapping

import msgspec

from raftcache.common.formats.inspect_replies import QueueInfo
from raftcache.common.formats.job_keys import JOBS, job_key
from raftcache.job_systems.queues import POLLED_SUFFIXES, marker_of, needs_workers, queue_of_waiter
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import CollectionLength
from raftcache.store.machine import StateMachine
from raftcache.store.model.records import Record
from raftcache.store.state.backlog import BACKLOG_TYPES, BacklogIndex

from .evidence import Evidence
from .waiting_workers import ConnectedCounts


class BacklogReport:
    """Describes the lists and sorted sets of the job databases at the cluster time ``time_ms``."""

    def __init__(
        self,
        store: StateMachine,
        index: BacklogIndex,
        workers: Counter[tuple[int, bytes, str]],
        time_ms: int,
    ) -> None:
        self.evidence = Evidence(store.keyspace)
        self._keyspace = store.keyspace
        self._served = store.served_times
        self._workers = workers
        self._index = index
        self._time_ms = time_ms

    def longest(self, count: int, name: bytes) -> list[CollectionLength]:
        """Return the longest keys of each database and type, and the keys with this name."""
        items = dict.fromkeys([*self._index.longest(count), *self._named(name)])
        return list(map(self.describe, items))

    def idle(self, count: int, name: bytes) -> list[CollectionLength]:
        """Return the empty queues with the most waiting workers, plus any called ``name``."""
        return self._empty(self._workers, count, name)

    def drained(
        self, connected: ConnectedCounts, count: int, name: bytes
    ) -> list[CollectionLength]:
        """Like :meth:`idle`, for the connected workers, which may all be busy."""
        by_key = {
            (database, key, key_type): workers
            for (database, key, key_type, _), workers in connected.items()
            if workers and key_type in BACKLOG_TYPES
        }
        return self._empty(by_key, count, name)

    def _empty(
        self, by_key: Mapping[tuple[int, bytes, str], int], count: int, name: bytes
    ) -> list[CollectionLength]:
        empty: Counter[CollectionLength] = Counter()
        for (database, awaited, key_type), workers in by_key.items():
            queue = CollectionLength(database, *queue_of_waiter(awaited, key_type), length=0)
            is_job_database = REDIS_PREFIXES[database] in self._index.databases
            if is_job_database and not self._keyspace.has(REDIS_PREFIXES[database] + queue.key):
                empty[queue] = max(empty[queue], workers)
        return [
            self.describe(queue)
            for rank, (queue, _) in enumerate(empty.most_common())
            if rank < count or queue.key == name
        ]

    def _named(self, name: bytes) -> Iterator[CollectionLength]:
        for prefix, database in self._index.databases.items():
            record = self._keyspace.get(prefix + name)
            value = b"" if record is None else record.value
            if not isinstance(value, bytes) and value.type in BACKLOG_TYPES:
                yield CollectionLength(database, name, value.type, value.length)

    def describe(self, item: CollectionLength) -> CollectionLength:
        """Add to a key whether it needs workers, its waiting workers, and when it was served."""
        key = REDIS_PREFIXES[item.database] + item.key
        record = self._keyspace.get(key)
        served_ms = self._served.time_of(key)
        is_in_use = self.evidence.at(item.database, item.key)
        return msgspec.structs.replace(
            item,
            needs_workers=needs_workers(item.key, item.type, is_in_use),
            waiting_workers=self._count_workers(key, item),
            last_served_ms=None if served_ms is None else self._time_ms - served_ms,
            unserved_ms=0 if record is None else self._time_ms - self._unserved_since(key, record),
        )

    def age_of(self, key: bytes) -> int | None:
        """Return how long ago a key was created, if that is known."""
        record = self._keyspace.get(key)
        created_ms = None if record is None else self._keyspace.times.time_of(record.create_rev)
        return None if created_ms is None else self._time_ms - created_ms

    def _count_workers(self, key: bytes, item: CollectionLength) -> int | None:
        count = self._workers[item.database, item.key, item.type]
        if marker := marker_of(item.key):
            count += self._workers[item.database, marker, "zset"]
        is_polled = not count and any(self._keyspace.has(key + end) for end in POLLED_SUFFIXES)
        return None if is_polled else count

    def _unserved_since(self, key: bytes, record: Record) -> int:
        """Return the cluster time since which a queue has been waiting for a worker.

        Since that time, the key is known to have had elements, and no element was removed.
        """
        times = self._keyspace.times
        served_ms = self._served.time_of(key)
        if served_ms is None:
            changed_ms = times.time_of(record.mod_rev) or self._time_ms
            served_ms = min(self._served.known_since(key), changed_ms)
        return max(served_ms, times.time_of(record.create_rev) or 0)


def with_served_times(store: StateMachine, queue: QueueInfo, time_ms: int) -> QueueInfo:
    """Add to a work queue when it was last served, and for how long no waiting job was taken."""
    keyspace = store.keyspace
    free_ms = keyspace.jobs.first_due_ms(queue.prefix)
    for job_id in keyspace.jobs.ready(queue.prefix, 1):
        state = keyspace.get(job_key(queue.prefix, JOBS, job_id))
        free_ms = keyspace.times.time_of(state.mod_rev) if state else None
    served_ms = store.served_times.time_of(queue.prefix)
    since_ms = store.served_times.known_since(queue.prefix) if served_ms is None else served_ms
    return msgspec.structs.replace(
        queue,
        last_served_ms=None if served_ms is None else time_ms - served_ms,
        unserved_ms=0 if free_ms is None else max(0, time_ms - max(since_ms, free_ms)),
    )
