"""The table of the routes of the live page. ``api.routes`` explains its columns."""

from functools import partial
from http import HTTPStatus
from typing import Final

from raftcache.common.text.program import PROGRAM_NAME
from raftcache.gateway.access.roles import Role
from raftcache.gateway.api.fences import FenceQuery
from raftcache.gateway.api.routes import EVENTS, OK, Content, Route
from raftcache.monitoring.inspection import topics

from . import cache, commands, events_route, folders, jobs, locks, page, proof, recordings
from .elements import Elements, ElementsQuery, elements
from .folders import FolderDeleted, FolderList, FolderQuery, FolderSize, ListQuery, PartQuery
from .kept_keys import KeptKeys, kept_keys
from .locks import LockNamespaces, LockQueues
from .proof import ProofOpened, ProofRead, ProofSession, ProofWrite, ProofWritten

FILE_TYPES: Final = ("text/javascript", "text/css", "text/html", "image/svg+xml")
_ADDED: Final = "The events `health`, `load`, `history` and `election` that follow from them."
_SESSION: Final = Content("The session.", type=ProofSession, example=ProofSession(7))
_WRITE: Final = Content("The write.", type=ProofWrite, example=ProofWrite(7, 1))

_TOPICS: Final = (
    ("Cache", topics.hot, "sample the most used keys"),
    ("Cache", topics.slow, "list slow requests"),
    ("Queues", topics.queues, "count the jobs of all queues"),
)
_DATA_BROWSER: Final = (
    ("GET", "folder", folders.entries, "list a folder", ListQuery, FolderList),
    ("DELETE", "folder", folders.delete, "delete its keys", folders.DeleteQuery, FolderDeleted),
    ("GET", "kept-keys", kept_keys, "find its queues and locks", PartQuery, KeptKeys),
    ("GET", "folder-size", folders.size, "measure a folder", PartQuery, FolderSize),
    ("GET", "key-size", folders.key_size, "measure a key", FolderQuery, folders.KeySize),
    ("GET", "elements", elements, "list the elements of a collection", ElementsQuery, Elements),
    ("GET", "locks", locks.locks, "list the locks of a namespace", FolderQuery, LockQueues),
    ("GET", "namespaces", locks.namespaces, "find the namespaces with locks", None, LockNamespaces),
)
_FAILED_JOBS: Final = (
    ("GET", "failed-jobs", jobs.failed, "list failed jobs", jobs.JobsQuery, jobs.FailedJobs),
    ("POST", "retry-jobs", jobs.retry, "retry them", jobs.ChangeQuery, jobs.JobsChanged),
    ("POST", "discard-jobs", jobs.discard, "discard them", jobs.ChangeQuery, jobs.JobsChanged),
)
_TEST_WRITES: Final = (
    ("open", proof.open_session, "open a session", None, ProofOpened),
    ("write", proof.write, "write a number", _WRITE, ProofWritten),
    ("read", proof.read, "read them back, and renew the session", _SESSION, ProofRead),
    ("close", proof.close, "end the session, which deletes its keys", _SESSION, ProofSession),
)

LIVE_ROUTES: Final = (
    Route(
        "GET",
        "/",
        page.index,
        "Show the live page",
        role=Role.NONE,
        responses={OK: Content("The page.", ("text/html",))},
    ),
    Route(
        "GET",
        "/static/{file}",
        page.file,
        "Return a file of the live page",
        role=Role.NONE,
        responses={OK: Content("The file.", FILE_TYPES)},
    ),
    Route(
        "GET",
        "/api/v1/events",
        events_route.events,
        "Stream the events of all nodes",
        role=Role.READ,
        query=events_route.StreamQuery,
        headers=("Last-Event-ID",),
        responses={OK: Content("Arrays of events.", EVENTS)},
    ),
    Route(
        "GET",
        "/api/v1/events/last-hour",
        events_route.last_hour,
        "List the health and the load of the last hour",
        role=Role.READ,
        responses={OK: Content("An array of the events `health` and `load`, oldest first.")},
    ),
    Route(
        "GET",
        "/api/v1/events/incidents",
        events_route.incidents,
        "List the latest alarms, crashes, faults and elections",
        role=Role.READ,
        responses={OK: Content("An array of incidents, and then of events.")},
    ),
    Route(
        "POST",
        "/api/v1/events/judge",
        recordings.post,
        "Judge recorded events",
        role=Role.READ,
        body=Content("An array of events.", example=recordings.EXAMPLE),
        responses={OK: Content(_ADDED)},
    ),
    Route(
        "GET",
        "/api/v1/command",
        commands.names,
        "List the commands",
        role=Role.ADMIN,
        responses={OK: Content("Their names.", type=commands.Names)},
    ),
    Route(
        "GET",
        "/api/v1/browser/may-write",
        commands.may_write,
        "Tell the live page whether its token may change keys and jobs",
        role=Role.WRITE,
        responses={OK: Content("`true`. Other tokens are refused.")},
    ),
    Route(
        "POST",
        "/api/v1/command/{verb}",
        commands.run,
        "Run a command that changes the cluster",
        role=Role.ADMIN,
        body=Content("The nodes.", type=commands.Selection, example={"nodes": ["n1"]}),
        responses={
            OK: Content(
                "The command as it is typed in a terminal.",
                type=commands.Done,
                example={"command": f"{PROGRAM_NAME} kill n1"},
            )
        },
    ),
    Route(
        "GET",
        "/api/v1/browser/memory",
        cache.memory,
        "Cache tab of the live page: measure the memory by prefix",
        role=Role.READ,
        query=FolderQuery,
        responses={OK: Content("Events `progress`, and then `result` or `error`.", EVENTS)},
    ),
    *(
        Route(
            "GET",
            f"/api/v1/browser/{topic.__name__}",
            partial(cache.report, topic),
            f"{tab} tab of the live page: {summary}",
            role=Role.READ,
            responses={OK: Content(f"As `inspect {topic.__name__} --json`.")},
        )
        for tab, topic, summary in _TOPICS
    ),
    *(
        Route(
            method,
            f"/api/v1/browser/{name}",
            handler,
            f"{part} of the live page: {summary}",
            role=Role.READ if method == "GET" else Role.WRITE,
            query=query,
            responses={OK: Content("The result.", type=result)},
            errors=(HTTPStatus.CONFLICT,) if result is Elements else (),
        )
        for part, rows in (("Data browser", _DATA_BROWSER), ("Queues tab", _FAILED_JOBS))
        for method, name, handler, summary, query, result in rows
    ),
    *(
        Route(
            "POST",
            f"/api/v1/proof/{name}",
            handler,
            f"Test writes of the live page: {summary}",
            role=Role.WRITE,
            query=FenceQuery if handler is proof.write else None,
            body=body,
            responses={OK: Content("The result.", type=result)},
        )
        for name, handler, summary, body, result in _TEST_WRITES
    ),
)
