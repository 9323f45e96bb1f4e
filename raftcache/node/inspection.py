"""Answers the operation ``inspect`` from the node's own state.

Each request does a bounded amount of work, and tells where the next one continues. No value is
returned but the errors of jobs, and nothing counts as a use of a key.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping
from heapq import nlargest
from itertools import filterfalse, groupby, islice
from typing import Any, Final

import msgspec

from raftcache.common.formats.inspect_replies import (
    LOCK_KEY,
    SESSION_LOCKS_MAX,
    BoundKey,
    FailureReason,
    KeySize,
    MemoryPage,
    QueueInfo,
    QueueName,
    Sample,
    SessionInfo,
    Usage,
    common_folder,
    folder_of,
    queue_name,
)
from raftcache.common.formats.job_keys import (
    CLAIMS,
    DATA,
    ERRORS,
    JOBS,
    job_key,
    parse_error,
    parse_key,
    prefix_of_queue,
)
from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.common.process.progress import with_progress
from raftcache.operations import PINNED_SUFFIX
from raftcache.settings import Limits
from raftcache.store.machine import StateMachine
from raftcache.store.model.records import EPHEMERAL_INDEX_BYTES, Record, Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .context import NodeContext
from .jobs.backlog import BacklogReport, with_served_times
from .jobs.consumer_groups import GroupReport
from .jobs.job_databases import job_databases_page
from .jobs.job_queues import QueueReport
from .lock_holders import lock_holders
from .messages.pending import Pending

PAGE_KEYS: Final = 1_000
"""About how many keys one request examines. That takes a few milliseconds."""
LARGEST_KEYS: Final = 10
LONGEST_COLLECTIONS: Final = 20
"""The number of lists, and the number of sorted sets, listed for each job database."""
EXAMINED_COLLECTIONS: Final = 100
"""The number of lists, and the number of sorted sets, whose queues are described."""
BOUND_KEYS_SHOWN: Final = 10
ERRORS_READ: Final = 500
"""Of this many jobs of a queue the errors are read."""
REASONS_SHOWN: Final = 5
REASON_BYTES: Final = 200
_ROW_WORK: Final = 10
"""A session or a queue is as much work as this many keys."""


def answer_inspect(node: NodeContext, pending: Pending) -> None:
    """Answer with a page of a topic. The node must have a complete state."""
    arguments = pending.request.arguments
    log = node.replies.log
    keyspace = node.store.keyspace
    prefix = arguments.get("prefix", b"")
    after = arguments.get("after", b"")
    time_ms = max(keyspace.time_ms, node.store.latest_time_ms)
    found: Any
    match arguments["topic"]:
        case "memory":
            found = _memory(keyspace, prefix, after, node.limits, time_ms)
        case "queues":
            found = _queues(node.store, after, time_ms)
        case "backlog":
            found = _backlog(node, prefix, time_ms)
        case "jobs":
            configured = job_databases_of(node.limits.never_evict)
            found = job_databases_page(keyspace, configured, prefix, after)
        case "groups":
            connected = node.waiting_workers.connected(node.now_ms)
            found = GroupReport(node.store, time_ms, connected).page(prefix, after)
        case "sessions":
            found = _sessions(keyspace, arguments["after_session"], time_ms)
        case "locks":
            found = {"items": lock_holders(keyspace, prefix, time_ms)}
        case "slow":
            found = {
                "items": log.slow_requests(node.now_ms),
                "gateways": node.gateway_reports.recent(node.now_ms),
            }
        case _:
            found = _sample(node, arguments)
    if found is None:
        message = f"{node.info.node_id} does not have this sample: start one with `sample_ms`"
        node.replies.refuse(pending, "conflict", message)
    else:
        node.replies.result(pending, msgspec.to_builtins(found, builtin_types=(bytes,)))


def _sample(node: NodeContext, arguments: Mapping[str, Any]) -> Sample | None:
    log = node.replies.log
    if "sample_ms" in arguments:
        log.start_sample(arguments["sample"], node.now_ms + arguments["sample_ms"])
    return log.sample(arguments["sample"])


def _backlog(node: NodeContext, name: bytes, time_ms: int) -> dict[str, Any]:
    index = node.store.keyspace.table.backlog(node.limits.protected_prefixes)
    if index is None:
        return {"items": None}
    report = BacklogReport(node.store, index, node.waiting_workers.counts(node.now_ms), time_ms)
    connected = node.waiting_workers.connected(node.now_ms)
    idle = report.idle(LONGEST_COLLECTIONS, name)
    drained = report.drained(connected, LONGEST_COLLECTIONS, name) if connected else []
    wall_ms = round(node.wall_clock() * 1_000) if node.wall_clock else time_ms
    queues = QueueReport(node.store.keyspace, report, connected, wall_ms)
    return {
        "items": report.longest(LONGEST_COLLECTIONS, name),
        "idle": idle,
        "queues": queues.queues_of([*report.longest(EXAMINED_COLLECTIONS, name), *idle, *drained]),
        "has_more": index.has_more_than(EXAMINED_COLLECTIONS),
    }


def _span(prefix: bytes) -> Span:
    return Span(prefix, prefix_end(prefix))


def _record(keyspace: Keyspace, key: bytes) -> Record:
    record = keyspace.get(key)
    assert record is not None, "the key was listed in the same turn"
    return record


def _memory(
    keyspace: Keyspace, prefix: bytes, after: bytes, limits: Limits, time_ms: int
) -> MemoryPage:
    rest = Span(max(prefix, after + b"\0"), prefix_end(prefix))
    keys = list(islice(keyspace.keys_in(rest), PAGE_KEYS))
    folders = []
    direct = Usage(prefix)
    sizes: list[tuple[int, bytes]] = []
    for folder, group in groupby(keys, lambda key: folder_of(prefix, key)):
        members = list(group)
        usage = direct
        if folder:
            folders.append(usage := Usage(common_folder(members[0], members[-1])))
        sizes += [(_count(keyspace, key, usage, limits), key) for key in members]
    largest = _largest(keyspace, prefix, sizes, time_ms)
    count = None if after else keyspace.count(_span(prefix), {})
    last = keys[-1] if len(keys) == PAGE_KEYS else None
    cache = keyspace.data_bytes, limits.cache_bytes, limits.eviction
    return MemoryPage(folders, direct, largest, count, last, *cache)


def _largest(
    keyspace: Keyspace, prefix: bytes, sizes: list[tuple[int, bytes]], time_ms: int
) -> list[KeySize]:
    """Return the sum of each work queue below ``prefix``, and the largest of the other keys."""
    queues: Counter[bytes] = Counter()
    others = []
    for size, key in sizes:
        if len(queue := prefix_of_queue(key)) > len(prefix):
            queues[queue] += size
        else:
            others.append((size, key))
    largest = [
        KeySize(queue, size, None, "queue", queue=queue_name(queue))
        for queue, size in queues.items()
    ]
    for size, key in nlargest(LARGEST_KEYS, others):
        record = _record(keyspace, key)
        ttl_ms = max(0, record.deadline_ms - time_ms) if record.deadline_ms else None
        if isinstance(value := record.value, bytes):
            largest.append(KeySize(key, size, ttl_ms))
        else:
            largest.append(KeySize(key, size, ttl_ms, value.type, value.length))
    return largest


def _count(keyspace: Keyspace, key: bytes, usage: Usage, limits: Limits) -> int:
    """Add a key to ``usage``, and return its memory."""
    record = _record(keyspace, key)
    size = keyspace.size_of(key, record)
    eviction = "none" if key.startswith(keyspace.table.protected.prefixes) else limits.eviction
    if session := record.session and keyspace.sessions.get(record.session):
        if key == next(iter(session.keys)):  # The table of a session's keys counts once.
            size += EPHEMERAL_INDEX_BYTES
        usage.bound_bytes += size
    elif not record.deadline_ms and key.endswith(PINNED_SUFFIX):
        usage.pinned_bytes += size
    elif eviction.startswith("allkeys") or (record.deadline_ms and eviction != "none"):
        usage.evictable_bytes += size
    if record.deadline_ms:
        usage.expiring_bytes += size
    usage.keys += 1
    usage.size_bytes += size
    return size


def _sessions(keyspace: Keyspace, after: int, time_ms: int) -> dict[str, Any]:
    items: list[SessionInfo] = []
    ids = keyspace.sessions.ids()
    work = 0
    for session_id in ids[bisect_right(ids, after) :]:
        if work >= PAGE_KEYS:
            return {"items": items, "next": after}
        session = keyspace.sessions.get(session_id)
        after = session_id
        assert session is not None, "it was listed in the same turn"
        keys = list(session.keys)
        locks = islice(filter(LOCK_KEY.search, with_progress(keys)), SESSION_LOCKS_MAX)
        others = filterfalse(LOCK_KEY.search, with_progress(keys))
        shown = [*locks, *islice(others, BOUND_KEYS_SHOWN)]
        bound = [BoundKey(key, _record(keyspace, key).create_rev) for key in shown]
        age_ms = None if session.client is None else time_ms - session.opened_ms
        count = len(keys)
        items.append(SessionInfo(session_id, session.client, age_ms, session.ttl_ms, count, bound))
        work += _ROW_WORK + count
    return {"items": items, "next": None}


def _queues(store: StateMachine, after: bytes, time_ms: int) -> dict[str, Any]:
    keyspace = store.keyspace
    items: list[QueueInfo] = []
    work = 0
    for prefix in keyspace.jobs.prefixes.keys_in(Span(after + b"\0", None)):
        if work >= PAGE_KEYS:
            return {"items": items, "next": after}
        errors = list(islice(keyspace.keys_in(_span(prefix + ERRORS), reverse=True), ERRORS_READ))
        if named := queue_name(prefix):
            queue = _queue(keyspace, prefix, named, errors, time_ms)
            items.append(with_served_times(store, queue, time_ms))
        after = prefix
        work += _ROW_WORK + 2 * len(errors)
    return {"items": items, "next": None}


def _queue(
    keyspace: Keyspace, prefix: bytes, named: QueueName, errors: list[bytes], time_ms: int
) -> QueueInfo:
    jobs, unfinished, claimed = (
        keyspace.count(_span(prefix + folder), {}) for folder in (DATA, JOBS, CLAIMS)
    )
    delayed = keyspace.jobs.count_delayed(prefix, time_ms)
    failed = max(0, jobs - unfinished)
    oldest = parse_key(next(keyspace.keys_in(_span(prefix + JOBS)), b""))
    data = oldest and keyspace.get(job_key(prefix, DATA, oldest[2]))
    added_ms = keyspace.times.time_of(data.create_rev) if data else None
    reasons = _reasons(keyspace, errors)
    unknown = failed - sum(reason.failed for reason in reasons.values())
    if unknown > 0 and len(errors) < ERRORS_READ:
        reasons.setdefault(None, FailureReason(None)).failed += unknown
    return QueueInfo(
        named.name,
        named.namespace,
        prefix,
        max(0, unfinished - claimed - delayed),
        delayed,
        claimed,
        failed,
        None if added_ms is None else time_ms - added_ms,
        nlargest(
            REASONS_SHOWN, reasons.values(), key=lambda reason: reason.failed + reason.retried
        ),
        len(reasons) > REASONS_SHOWN or len(errors) == ERRORS_READ,
    )


def _reasons(keyspace: Keyspace, errors: list[bytes]) -> dict[str | None, FailureReason]:
    """Count the jobs of each error."""
    reasons: dict[str | None, FailureReason] = {}
    for key in errors:
        value = _record(keyspace, key).value
        if (job := parse_key(key)) and isinstance(value, bytes):
            error = parse_error(value, 0)[0][:REASON_BYTES].decode(errors="replace") or None
            reason = reasons.setdefault(error, FailureReason(error))
            if keyspace.has(job_key(job[0], JOBS, job[2])):
                reason.retried += 1
            else:
                reason.failed += 1
    return reasons
