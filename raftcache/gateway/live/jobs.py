"""Lists, retries and discards the failed jobs of a work queue, for the live page."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated, Any, Final, TypeAlias

import msgspec
from msgspec import Meta

from raftcache.client import raw
from raftcache.client.raw import JobStore
from raftcache.common.formats.inspect_replies import queue_name
from raftcache.gateway.api.context import Context
from raftcache.gateway.api.fences import FenceQuery
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError, result_of
from raftcache.gateway.http.urls import checked_prefix

from .elements import Excerpt, excerpt_of

ROWS: Final = 20
"""The maximum number of jobs per page. Their values are read in full."""
CHANGED_AT_ONCE: Final = 100
IDS_AT_ONCE: Final = 10_000
_ID_MAX: Final = 2**53
_IDS: Final = rf"^[0-9]{{1,16}}(,[0-9]{{1,16}}){{0,{CHANGED_AT_ONCE - 1}}}$"

_Prefix: TypeAlias = Annotated[bytes, Meta(description="The prefix of the queue.")]
_After: TypeAlias = Annotated[int, Meta(ge=0, le=_ID_MAX, description="Begin after this ID.")]


class JobsQuery(msgspec.Struct, frozen=True):
    """The next failed jobs of a queue."""

    prefix: _Prefix = b""
    after: _After = 0
    ids_only: Annotated[bool, Meta(description="List more jobs, but only their `ids`.")] = False


class ChangeQuery(FenceQuery, frozen=True):
    """The next failed jobs of a queue, or some of them."""

    prefix: _Prefix = b""
    after: _After = 0
    id: Annotated[int, Meta(ge=0, le=_ID_MAX, description="Only this job; 0: the next jobs.")] = 0
    ids: Annotated[str, Meta(pattern=_IDS, description="Only these jobs, such as `3,7`.")] = ""


class FailedJobRow(msgspec.Struct, frozen=True):
    """A failed job, with its last exception. null: none was recorded."""

    id: int
    value: Excerpt
    attempts: int | None
    error: str | None


class FailedJobs(msgspec.Struct, frozen=True, omit_defaults=True):
    """A page of failed jobs. Unless `next` is null, more jobs follow the job with that ID."""

    jobs: list[FailedJobRow]
    next: int | None
    ids: list[int] | None = None


class JobsChanged(msgspec.Struct, frozen=True):
    """The number of jobs that were retried or discarded.

    Unless `next` is null, more failed jobs may follow the job with that ID.
    """

    jobs: int
    next: int | None


async def failed(context: Context, call: RouteCall) -> FailedJobs:
    """Return the next failed jobs."""
    store = _store_of(call.query)
    if call.query.ids_only:
        ids = await _next_ids(context, store, call.query.after, IDS_AT_ONCE)
        return FailedJobs([], ids[-1] if len(ids) == IDS_AT_ONCE else None, ids)
    ids = await _next_ids(context, store, call.query.after, ROWS + 1)
    reading = raw.perform_steps(context.client, store.describe(ids[:ROWS], _seconds(context)))
    rows = [
        FailedJobRow(job.id, excerpt_of(job.value), job.attempts, job.error)
        for job in await result_of(reading, is_read=True)
    ]
    return FailedJobs(rows, ids[ROWS - 1] if len(ids) > ROWS else None)


async def retry(context: Context, call: RouteCall) -> JobsChanged:
    """Requeue failed jobs."""
    return await _change(context, call.query, JobStore.retry)


async def discard(context: Context, call: RouteCall) -> JobsChanged:
    """Delete failed jobs."""
    return await _change(context, call.query, JobStore.discard)


async def _change(context: Context, query: ChangeQuery, change: Callable[..., Any]) -> JobsChanged:
    """Change the jobs atomically, or one by one if any job is no longer in the failed state."""
    store = _store_of(query)

    async def perform(spec: Any) -> object:
        fields = query.fenced(spec.fields)
        return spec.read(await raw.request(context.client, spec.op, fields, spec.kind, None))

    async def count_changed(*ids: int) -> int:
        is_done = await result_of(raw.await_steps(change(store, *ids), perform))
        return len(ids) if is_done else 0

    if query.id:
        return JobsChanged(await count_changed(query.id), None)
    if query.ids:
        ids = sorted(set(map(int, query.ids.split(","))))
    else:
        ids = await _next_ids(context, store, query.after, CHANGED_AT_ONCE)
    if not ids:
        return JobsChanged(0, None)
    count = await count_changed(*ids)
    for job_id in () if count else ids:
        try:
            count += await count_changed(job_id)
        except HttpError as error:
            if not count or error.status is HTTPStatus.GATEWAY_TIMEOUT:
                raise
            # The error would deny the earlier changes. The page asks for the other jobs next.
            return JobsChanged(count, job_id - 1)
    return JobsChanged(count, ids[-1] if len(ids) == CHANGED_AT_ONCE else None)


async def _next_ids(context: Context, store: JobStore, after: int, limit: int) -> list[int]:
    steps = store.failed(limit, _seconds(context), after + 1)
    return await result_of(raw.perform_steps(context.client, steps), is_read=True)


def _seconds(context: Context) -> float:
    return context.settings.timeout_ms / 1_000


def _store_of(query: JobsQuery | ChangeQuery) -> JobStore:
    if queue_name(checked_prefix(query.prefix)) is None:
        message = "`prefix` must be the prefix of a work queue, such as queue/mail/"
        raise HttpError(HTTPStatus.BAD_REQUEST, message)
    return JobStore(query.prefix)
