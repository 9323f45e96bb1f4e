"""The table of queues that `queue`, `top` and the live page show, and the problems in it."""

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import msgspec

from raftcache.common.formats.inspect_replies import GroupInfo, JobQueue, QueueInfo
from raftcache.common.text.durations import in_largest_unit
from raftcache.status import CollectionLength

STALLED_MS: Final = 10_000
"""A queue is a problem when its jobs have waited this long, and no worker has taken any."""
_NAMED_PROBLEMS: Final = 3
_NAME_BYTES: Final = 60

AnyQueue: TypeAlias = QueueInfo | JobQueue | CollectionLength | GroupInfo


class QueueRow(msgspec.Struct, frozen=True, kw_only=True):
    """A queue of any type. A figure is None if the type lacks it, or if it is not known."""

    type: str
    """``native``, ``list``, ``zset`` or ``group``."""
    name: bytes
    namespace: bytes = b""
    prefix: bytes | None = None
    database: int | None = None
    group: bytes | None = None
    waiting: int
    needs_workers: bool = True
    """If False, ``waiting`` counts the elements of a key whose state is not known."""
    delayed: int | None = None
    pending: int | None = None
    failed: int | None = None
    workers: int | None = None
    """The blocking pops that wait for the queue, or the consumers of a group, running or not."""
    connected_workers: int | None = None
    """The open connections that have asked the queue for a job. Their workers are idle or busy."""
    oldest_ms: int | None = None
    last_served_ms: int | None = None
    unserved_ms: int | None = None
    is_stalled: bool = False

    def waiting_text(self) -> str:
        """Return the waiting jobs for a table. A mere length is in parentheses."""
        if self.needs_workers:
            return f"{self.waiting:,}"
        return f"({self.waiting:,})" if self.waiting else "-"


def rows_of(queues: Iterable[AnyQueue]) -> list[QueueRow]:
    """Return a row for each queue. The queues that need attention come first."""
    return sorted(map(_row_of, queues), key=_urgency, reverse=True)


def problems_in(rows: Sequence[QueueRow]) -> list[str]:
    """Describe the queues whose jobs no worker takes."""
    stalled = [row for row in rows if row.is_stalled]
    names_database = len({row.database for row in rows} - {None}) > 1
    problems = [_problem(row, names_database=names_database) for row in stalled[:_NAMED_PROBLEMS]]
    if len(stalled) > _NAMED_PROBLEMS:
        seconds = STALLED_MS // 1_000
        problems.append(f"no job taken for {seconds} s or more in at least {len(stalled):,} queues")
    return problems


def printable_name(name: bytes, bytes_max: int) -> str:
    """Return the start of a name as one line of text without control characters."""
    text = name[:bytes_max].decode(errors="backslashreplace")
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def _row_of(queue: AnyQueue) -> QueueRow:
    match queue:
        case QueueInfo():
            row, has_workers = _native_row(queue), bool(queue.claimed)
        case JobQueue():
            row, has_workers = _job_queue_row(queue), bool(queue.waiting_workers)
        case CollectionLength():
            row, has_workers = _collection_row(queue), bool(queue.waiting_workers)
        case GroupInfo():  # Dead consumers stay in their group, and keep their pending entries.
            row, has_workers = _group_row(queue), False
    lacks_workers = row.waiting > 0 and row.needs_workers and not has_workers
    return msgspec.structs.replace(
        row,
        last_served_ms=queue.last_served_ms,
        unserved_ms=queue.unserved_ms,
        is_stalled=lacks_workers and (queue.unserved_ms or 0) >= STALLED_MS,
    )


def _native_row(queue: QueueInfo) -> QueueRow:
    return QueueRow(
        type="native",
        name=queue.name,
        namespace=queue.namespace,
        prefix=queue.prefix,
        waiting=queue.waiting,
        delayed=queue.delayed,
        pending=queue.claimed,
        failed=queue.failed,
        oldest_ms=queue.oldest_ms,
    )


def _job_queue_row(queue: JobQueue) -> QueueRow:
    return QueueRow(
        type=queue.type,
        name=queue.key,
        database=queue.database,
        waiting=queue.waiting,
        needs_workers=queue.needs_workers,
        delayed=queue.delayed,
        pending=queue.pending,
        failed=queue.failed,
        workers=queue.waiting_workers,
        connected_workers=queue.connected_workers,
    )


def _collection_row(item: CollectionLength) -> QueueRow:
    return QueueRow(
        type=item.type,
        name=item.key,
        database=item.database,
        waiting=item.length,
        needs_workers=not item.length or bool(item.needs_workers),
        workers=item.waiting_workers,
    )


def _group_row(group: GroupInfo) -> QueueRow:
    return QueueRow(
        type="group",
        name=group.key,
        database=group.database,
        group=group.group,
        waiting=group.lag,
        pending=group.pending,
        workers=group.consumers,
        connected_workers=group.connected_workers,
    )


def _urgency(row: QueueRow) -> tuple[int, ...]:
    return row.is_stalled, bool(row.failed), row.needs_workers, row.waiting, row.pending or 0


def _problem(row: QueueRow, *, names_database: bool) -> str:
    name = printable_name(row.namespace + row.name, _NAME_BYTES)
    if row.group is not None:
        name += f" (group {printable_name(row.group, _NAME_BYTES)})"
    if names_database and row.database is not None:
        name += f" in database {row.database}"
    count, unit = in_largest_unit(row.unserved_ms or 0)
    facts = [_counted(row.waiting, "job"), f"no job taken for {count} {unit}"]
    if row.connected_workers is not None:
        facts.append(f"{_counted(row.connected_workers, 'worker')} connected")
    return f"{name}: {', '.join(facts)}"


def _counted(count: int, noun: str) -> str:
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"
