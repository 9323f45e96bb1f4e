"""Combines the keys of the job databases into queues, and counts their jobs by state."""

from collections import Counter
from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import Final

from msgspec.structs import replace

from raftcache.common.formats.inspect_replies import JobQueue
from raftcache.job_systems.layouts import LibraryQueue, library_queue_of
from raftcache.job_systems.libraries import JobState, StateKey
from raftcache.job_systems.queues import is_bookkeeping, marker_of, priority_lists_of
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import CollectionLength
from raftcache.store.collections.pages import items_of
from raftcache.store.collections.scores import score_in, score_prefix
from raftcache.store.collections.sorted_tree import existing_keys, rank_of
from raftcache.store.collections.tree import Node, page_at_rank
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .backlog import BacklogReport
from .records import element_of
from .waiting_workers import ConnectedCounts

_RUNNING_JOBS_MAX: Final = 1_000
"""How many keys of running jobs are examined for a queue that also holds its running jobs."""


class QueueReport:
    """Describes queues. Clients choose due times by their clocks, so it needs ``unix_ms``."""

    def __init__(
        self,
        keyspace: Keyspace,
        backlog: BacklogReport,
        connected: ConnectedCounts | None,
        unix_ms: int,
    ) -> None:
        self._keyspace = keyspace
        self._backlog = backlog
        self._connected = connected
        self._unix_ms = unix_ms

    def queues_of(self, items: Iterable[CollectionLength]) -> list[JobQueue]:
        """Return the queues to which these keys belong. Bookkeeping keys belong to no queue."""
        found: dict[tuple[int, bytes], JobQueue] = {}
        for item in items:
            if is_bookkeeping(item.key, self._backlog.evidence.at(item.database, item.key)):
                continue
            if item.type == "list" and (lists := priority_lists_of(item.key)):
                keys = [StateKey("waiting", "list", name) for name in lists]
                found[item.database, lists[0]] = self._waiting_in_keys(item.database, keys)
                continue
            first_element = partial(self._first_element, item.database)
            queue = library_queue_of(item.key, item.type, first_element)
            name = queue.keys[0].name if queue else item.key
            if (item.database, name) not in found:
                described = self._library_queue(item, queue) if queue else self._single_key(item)
                found[item.database, name] = described
        return list(found.values())

    def _single_key(self, item: CollectionLength) -> JobQueue:
        if item.length and not item.needs_workers:
            return replace(self._waiting_in([item]), needs_workers=False, connected_workers=None)
        return self._waiting_in([item])

    def _library_queue(self, item: CollectionLength, queue: LibraryQueue) -> JobQueue:
        database, main = item.database, queue.keys[0]
        if main.state == "timed":
            return self._timed_queue(item, queue)
        jobs: Counter[JobState] = Counter()
        for key in queue.keys:
            jobs[key.state] += self._length(database, key)
        if waiting := [key for key in queue.keys if key.state == "waiting"]:
            described = self._waiting_in_keys(database, waiting)
        else:
            described = JobQueue(database, main.name, main.type, 0, needs_workers=False)
        return replace(
            described,
            type=item.type if item.key == main.name else main.type,
            delayed=jobs.get("delayed"),
            pending=jobs.get("pending"),
            failed=jobs.get("failed"),
            connected_workers=None if queue.layout.is_polled else described.connected_workers,
        )

    def _waiting_in_keys(self, database: int, keys: list[StateKey]) -> JobQueue:
        items = [
            CollectionLength(database, key.name, key.type, self._length(database, key))
            for key in keys
        ]
        return self._waiting_in(list(map(self._backlog.describe, items)))

    def _waiting_in(self, items: list[CollectionLength]) -> JobQueue:
        """Describe the jobs in the keys from which the same workers take, the main key first."""
        main = items[0]
        served = [item.last_served_ms for item in items if item.last_served_ms is not None]
        blocked = [item.waiting_workers for item in items if item.waiting_workers is not None]
        longest_wait_ms = max(item.unserved_ms or 0 for item in items)
        return JobQueue(
            main.database,
            main.key,
            main.type,
            waiting=sum(item.length for item in items),
            waiting_workers=max(blocked, default=None),
            connected_workers=self._count_connected(items),
            last_served_ms=min(served, default=None),
            unserved_ms=min([longest_wait_ms, *served]),
        )

    def _count_connected(self, items: list[CollectionLength]) -> int | None:
        """Return the highest count of any key, because a worker may use a connection for each."""
        if self._connected is None:
            return None
        keys = [(item.key, item.type) for item in items]
        if marker := marker_of(items[0].key):
            keys.append((marker, "zset"))
        counts = [self._connected.get((items[0].database, *key, b""), 0) for key in keys]
        return max(filter(None, counts), default=None if None in counts else 0)

    def _timed_queue(self, item: CollectionLength, queue: LibraryQueue) -> JobQueue:
        jobs = self._collection(item.database, queue.keys[0])
        if jobs is None or jobs.by_score is None:
            return self._single_key(item)
        due = rank_of(jobs.by_score, score_prefix(self._unix_ms, after=True))
        marks = REDIS_PREFIXES[item.database] + queue.layout.running_prefix
        ages = self._ages_of_running(jobs, marks)
        running = min(due, len(ages))
        served = [age for age in (item.last_served_ms, *ages) if age is not None]
        # Workers take the jobs in the order of their due times.
        overdue_ms = self._unix_ms - _score_at(jobs.by_score, running) if running < due else 0
        return JobQueue(
            item.database,
            item.key,
            item.type,
            waiting=due - running,
            delayed=jobs.length - due,
            pending=running,
            last_served_ms=min(served, default=None),
            unserved_ms=int(min(item.unserved_ms or 0, overdue_ms, *served)),
        )

    def _ages_of_running(self, jobs: Collection, prefix: bytes) -> list[int | None]:
        keys = islice(self._keyspace.keys_in(Span(prefix, prefix_end(prefix))), _RUNNING_JOBS_MAX)
        running = existing_keys(jobs.root, [key.removeprefix(prefix) for key in keys])
        return [self._backlog.age_of(prefix + job_id) for job_id in running]

    def _length(self, database: int, key: StateKey) -> int:
        collection = self._collection(database, key)
        return 0 if collection is None else collection.length

    def _collection(self, database: int, key: StateKey) -> Collection | None:
        record = self._keyspace.get(REDIS_PREFIXES[database] + key.name)
        value = None if record is None else record.value
        return value if isinstance(value, Collection) and value.type == key.type else None

    def _first_element(self, database: int, name: bytes) -> bytes | None:
        record = self._keyspace.get(REDIS_PREFIXES[database] + name)
        return None if record is None else element_of(record)


def _score_at(by_score: Node, rank: int) -> float:
    _, page, first_rank = page_at_rank(by_score, rank)
    return score_in(items_of(page.data)[2 * (rank - first_rank)], b"")
