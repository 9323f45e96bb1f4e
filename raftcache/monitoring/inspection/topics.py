"""The topics about what is stored, and about who uses the cluster and how.

They are memory and work queues; and hot keys, slow requests and clients. ``unknown`` of a report
tells which nodes are missing in it, and why.
"""

import secrets
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import Final

import msgspec

from raftcache.client.requests.steps import Pause
from raftcache.common.formats.inspect_replies import (
    LOCK_KEY,
    SLOW_MS,
    CommandTotals,
    GroupInfo,
    JobQueue,
    KeyCount,
    KeySize,
    MemoryPage,
    QueueInfo,
    Sample,
    SessionInfo,
    SlowRequest,
    Usage,
    common_folder,
    folder_of,
    queue_name,
    recipe_name,
)
from raftcache.monitoring.job_warnings import cache_databases_with_jobs, job_warnings
from raftcache.status import CollectionLength, Status

from .gateway_reports import command_totals, slow_commands
from .queue_table import QueueRow, problems_in, rows_of
from .steps import Ask, Collection, PageReader, Reply, ask_all, ask_statuses

LARGEST_KEYS: Final = 10
GROUP_PAGES_MAX: Final = 10
"""How many pages of consumer groups are read."""
SUMMARIZED_QUEUES: Final = 1_000
"""About how many work queues a summary examines."""
_SIZE: Final = attrgetter("size_bytes")
_CONNECT_SECONDS: Final = 0.1
"""After this time the nodes have counted the connections of the one who asks."""


class Memory(msgspec.Struct, kw_only=True):
    """The memory of the keys with a prefix: ``total`` is ``folders``, ``other`` and ``direct``."""

    prefix: bytes
    node: str = ""
    keys_expected: int = 0
    """How many keys had the prefix when the first page was read."""
    used_bytes: int = 0
    """Of the whole cache, like the next two."""
    max_bytes: int = 0
    eviction: str = ""
    total: Usage
    folders: list[Usage] = []
    """The largest folders, in descending order. One with a single subfolder has its name."""
    other_folders: int = 0
    other: Usage
    direct: Usage
    """The keys that are in no folder below the prefix."""
    largest: list[KeySize] = []


class Queues(msgspec.Struct, frozen=True):
    """The work queues of all namespaces, the backlog of the job databases, and consumer groups."""

    node: str
    queues: list[QueueInfo]
    longest: list[CollectionLength] | None = None
    """The longest lists and sorted sets of the job databases; None: not counted yet."""
    idle: list[CollectionLength] = []
    """The empty queues of the job databases for which workers wait."""
    warnings: list[str] = []
    groups: list[GroupInfo] = []
    has_more_groups: bool = False
    table: list[QueueRow] = []
    """All of these queues in the same form, with a row for each list and sorted set."""
    problems: list[str] = []
    has_leader: bool = True
    job_queues: list[JobQueue] | None = None
    """The queues of the job databases, if there are any and they are counted."""
    has_more_keys: bool = False
    """Whether the job databases have shorter lists or sorted sets that were not examined."""
    rows: list[QueueRow] = []
    """What the screens show: like ``table``, but the keys of a library's queue share one row."""
    unlisted_databases: list[int] = []
    """The cache databases that seem to hold jobs. Their queues are not in this report."""

    def with_table(self) -> "Queues":
        """Return the report with the ``table``, ``rows`` and ``problems`` of its queues."""
        table = rows_of([*self.queues, *(self.longest or ()), *self.idle, *self.groups])
        rows = rows_of([*self.queues, *(self.job_queues or ()), *self.groups])
        return msgspec.structs.replace(self, table=table, rows=rows, problems=problems_in(rows))


class Groups(msgspec.Struct):
    """Consumer groups, and whether further groups exist that were not read."""

    items: list[GroupInfo] = []
    has_more: bool = False


class Backlog(msgspec.Struct, frozen=True):
    """The fields of :class:`Queues` about job databases, as a node returns them."""

    longest: list[CollectionLength] | None = msgspec.field(default=None, name="items")
    idle: list[CollectionLength] = []
    queues: list[JobQueue] | None = None
    has_more: bool = False


def memory(
    prefix: bytes = b"", on_progress: Callable[[Memory], None] | None = None, limit: int = 20
) -> Collection[Memory]:
    """Add up the keys with a prefix, page by page. ``on_progress`` gets the sums so far.

    Each page is of the time at which it is read.
    """
    statuses, _ = yield from ask_statuses()
    reader = PageReader(statuses)
    report = Memory(prefix=prefix, total=Usage(prefix), other=Usage(prefix), direct=Usage(prefix))
    last: list[Usage] = []  # The next page may continue this folder.
    after: bytes | None = b""
    queue_sizes: Counter[bytes] = Counter()
    while after is not None:
        reply = yield from reader.page("memory", prefix=prefix, after=after)
        page = msgspec.convert(reply, MemoryPage)
        report.node = reader.node
        report.eviction = page.eviction
        after = page.next
        report.used_bytes, report.max_bytes = page.used_bytes, page.max_bytes
        report.keys_expected = page.count or report.keys_expected
        for usage in (page.direct, *page.folders):
            report.total.add(usage)
        report.direct.add(page.direct)
        report.largest = _largest(report.largest, page.largest, queue_sizes)
        folders = _joined(prefix, last, page.folders)
        last = [folders.pop()] if folders and after is not None else []
        _rank(report, folders, limit)
        if on_progress is not None:
            on_progress(msgspec.structs.replace(report, folders=report.folders + last))
    return report


def _largest(
    earlier: list[KeySize], added: list[KeySize], queue_sizes: Counter[bytes]
) -> list[KeySize]:
    """Return the largest keys after one more page, whose queues are added to ``queue_sizes``."""
    found = {(item.key, item.type): item for item in earlier + added}
    for item in added:
        if item.queue:
            queue_sizes[item.key] += item.size_bytes
            summed = msgspec.structs.replace(item, size_bytes=queue_sizes[item.key])
            found[item.key, item.type] = summed
    return sorted(found.values(), key=_SIZE)[::-1][:LARGEST_KEYS]


def _joined(prefix: bytes, last: list[Usage], folders: list[Usage]) -> list[Usage]:
    """Return the last folder of a page and the folders of the next, whose first may be the same."""
    if last and folders and folders[0].prefix.startswith(folder_of(prefix, last[0].prefix)):
        folders[0].add(last[0])
        folders[0].prefix = common_folder(last[0].prefix, folders[0].prefix)
        return folders
    return last + folders


def _rank(report: Memory, folders: list[Usage], limit: int) -> None:
    """Add complete folders to a report, which keeps only the largest."""
    ranked = sorted(report.folders + folders, key=_SIZE, reverse=True)
    report.folders = ranked[:limit]
    for usage in ranked[limit:]:
        report.other_folders += 1
        report.other.add(usage)


def queues(name: bytes = b"") -> Collection[Queues]:
    """List the work queues that have ever had a job, the :func:`backlog` and :func:`groups`."""
    statuses, _ = yield from ask_statuses()
    reader = PageReader(statuses)
    work_queues = yield from reader.items("queues", "after", QueueInfo)
    return (yield from _with_redis_queues(Queues(reader.node, work_queues), statuses, name))


def queue_summary(statuses: dict[str, Status]) -> Collection[Queues]:
    """Like :func:`queues`, with a bounded number of requests. It may leave out work queues."""
    reader = PageReader(statuses)
    work_queues = []
    totals = [status.jobs for status in statuses.values() if status.jobs]
    if any(jobs.waiting or jobs.failed for jobs in totals):
        work_queues = yield from reader.items("queues", "after", QueueInfo, SUMMARIZED_QUEUES)
    return (yield from _with_redis_queues(Queues(reader.node, work_queues), statuses))


def _with_redis_queues(
    report: Queues, statuses: Mapping[str, Status], name: bytes = b""
) -> Collection[Queues]:
    collections = yield from backlog(statuses, name)
    consumer_groups = yield from groups(statuses, name)
    return msgspec.structs.replace(
        report,
        longest=collections.longest,
        idle=collections.idle,
        job_queues=collections.queues,
        has_more_keys=collections.has_more,
        warnings=list(job_warnings(statuses.values())),
        unlisted_databases=cache_databases_with_jobs(statuses.values()),
        groups=consumer_groups.items,
        has_more_groups=consumer_groups.has_more,
        has_leader=any(status.leader for status in statuses.values()),
    ).with_table()


def groups(statuses: Mapping[str, Status], name: bytes = b"") -> Collection[Groups]:
    """Read the consumer groups. If streams have this name, read only their groups."""
    found = Groups()
    with_groups = {node: each for node, each in statuses.items() if each.jobs and each.jobs.streams}
    after = b""
    for _ in range(GROUP_PAGES_MAX if with_groups else 0):
        page = yield from _ask_oldest_node(with_groups, "groups", prefix=name, after=after)
        if page is None:
            return Groups(found.items, has_more=True)
        found.items += msgspec.convert(page["items"], list[GroupInfo])
        found.has_more |= page["has_more"]
        if not (after := page["next"]):
            break
    found.has_more |= bool(after)
    return found


def backlog(statuses: Mapping[str, Status], name: bytes = b"") -> Collection[Backlog]:
    """Read the backlog of the job databases. It includes keys with this name, however short."""
    counted = {
        node: status.jobs.collections
        for node, status in statuses.items()
        if status.jobs and status.jobs.collections is not None
    }
    if counted and not any(counted.values()):  # There is no job database.
        return Backlog([])
    candidates = {node: statuses[node] for node in counted}
    reply = yield from _ask_oldest_node(candidates, "backlog", prefix=name)
    found = msgspec.convert(reply or {}, Backlog)
    if found.longest:
        found.longest.sort(key=lambda item: (-item.length, item.database, item.key))
    return found


def _ask_oldest_node(
    statuses: Mapping[str, Status], topic: str, **fields: bytes
) -> Collection[Reply | None]:
    """Return a page of a topic, if possible from a node that is up to date.

    The node that has run longest is asked first, because it remembers the most served keys.
    """
    newest_rev = max((status.store_rev for status in statuses.values()), default=0)
    found = None
    for node in sorted(statuses, key=lambda node: _by_uptime(statuses[node])):
        reply = (yield Ask({"op": "inspect", "topic": topic, **fields}, [node]))[node]
        if reply and reply.get("items") is not None:
            found = reply
            if reply["store_rev"] >= newest_rev:
                break
    return found


def _by_uptime(status: Status) -> tuple[bool, float]:
    """Return a key that sorts nodes without a leader last, because their time stands still."""
    return status.leader is None, -status.uptime_ms


class Hot(msgspec.Struct, frozen=True):
    """The operations on single keys during a sample, on all nodes."""

    seconds: float
    reads: int
    writes: int
    most_read: list[KeyCount]
    most_written: list[KeyCount]
    unknown: dict[str, str]


class Slow(msgspec.Struct, frozen=True):
    """The slow requests of the nodes, and the commands of the Redis gateways."""

    threshold_ms: int
    requests: list[SlowRequest]
    """The newest first."""
    slowest: list[SlowRequest]
    """The slowest of each kind, in descending order."""
    unknown: dict[str, str]
    redis_commands: list[CommandTotals] = []


class Place(msgspec.Struct, frozen=True):
    """A lock, semaphore or election that a session wants. The one at position 1 holds it."""

    kind: str
    name: bytes
    namespace: bytes
    position: int


class ClientSession(msgspec.Struct, frozen=True):
    """A session. Its client and age are None if the client has not given its name."""

    id: int
    client: str | None
    age_ms: int | None
    ttl_ms: int
    locks: list[Place]
    bound_count: int
    """How many keys are bound to the session, including the keys of its locks."""
    bound_keys: list[bytes]
    """The first of them that belong to no lock."""


class NodeClients(msgspec.Struct, frozen=True):
    """The clients of a node, without the one that asks."""

    node: str
    connections: int
    watches: int | None


class Clients(msgspec.Struct, frozen=True):
    """Who is connected."""

    sessions: list[ClientSession]
    nodes: list[NodeClients]
    unknown: dict[str, str]


def hot(seconds: float = 3.0, limit: int = 10) -> Collection[Hot]:
    """Let all nodes count the uses of keys for a while."""
    request = {"op": "inspect", "topic": "hot", "sample": secrets.randbits(48)}
    started, unknown = yield from ask_all({**request, "sample_ms": round(seconds * 1_000)})
    yield Pause(seconds)
    replies, lost = yield from ask_all(request, list(started))
    samples = [msgspec.convert(reply, Sample) for reply in replies.values()]
    return Hot(
        seconds,
        sum(sample.reads for sample in samples),
        sum(sample.writes for sample in samples),
        _most_used((counted for sample in samples for counted in sample.most_read), limit),
        _most_used((counted for sample in samples for counted in sample.most_written), limit),
        unknown | lost,
    )


def _most_used(counts: Iterable[KeyCount], limit: int) -> list[KeyCount]:
    sums: Counter[bytes] = Counter()
    for counted in counts:
        sums[counted.key] += counted.count
    return [KeyCount(key, count, queue_name(key)) for key, count in sums.most_common(limit)]


def slow() -> Collection[Slow]:
    """Read the slow requests of all nodes. Their times are on this host's clock."""
    now_ms = round(time.time() * 1_000)  # Not later: the step also waits for silent nodes.
    replies, unknown = yield from ask_all({"op": "inspect", "topic": "slow"})
    requests = [
        msgspec.convert({**item, "unix_ms": now_ms + item["unix_ms"]}, SlowRequest)
        for reply in replies.values()
        for item in reply["items"]
    ]
    requests += slow_commands(replies.values(), now_ms)
    slowest: dict[tuple[str, int], SlowRequest] = {}
    for request in sorted(requests, key=attrgetter("duration_ms"), reverse=True):
        slowest.setdefault(request.kind, request)
    requests.sort(key=attrgetter("unix_ms"), reverse=True)
    return Slow(
        SLOW_MS, requests, list(slowest.values()), unknown, command_totals(replies.values())
    )


def clients() -> Collection[Clients]:
    """List the sessions, and count the connections and watches of each node."""
    yield Pause(_CONNECT_SECONDS)
    statuses, unknown = yield from ask_statuses()
    nodes = [
        NodeClients(node, max(0, (status.clients or 0) - 1), status.watches)
        for node, status in statuses.items()
    ]
    sessions = yield from PageReader(statuses).items("sessions", "after_session", SessionInfo)
    return Clients(_with_locks(sessions), nodes, unknown)


def _with_locks(sessions: list[SessionInfo]) -> list[ClientSession]:
    """Tell the keys of locks from the others. The order of their creation is that of the queue."""
    found = {
        listed.id: ClientSession(
            listed.id, listed.client, listed.age_ms, listed.ttl_ms, [], listed.bound_count, []
        )
        for listed in sessions
    }
    positions: Counter[bytes] = Counter()
    keys = [
        (bound.create_rev, bound.key, listed.id) for listed in sessions for bound in listed.bound
    ]
    for _, key, session_id in sorted(keys):
        if lock := LOCK_KEY.search(key):
            queue = key[: lock.end(2)]
            name = recipe_name(lock[2])
            positions[queue] += 1
            place = Place(lock[1].decode(), name, key[: lock.start()], positions[queue])
            found[session_id].locks.append(place)
        else:
            found[session_id].bound_keys.append(key)
    return list(found.values())
