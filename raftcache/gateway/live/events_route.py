"""The stream that the live page follows: the events of all nodes, and the changes of keys."""

import asyncio
import contextlib
import re
from http import HTTPStatus
from typing import Annotated, Final

import msgspec
from aiohttp.web import StreamResponse
from msgspec import Meta

from raftcache.gateway.api import watch_route
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.event_streams import Events, StreamEvent
from raftcache.gateway.http.responses import HttpError
from raftcache.gateway.http.urls import checked_prefix

from .context import LiveContext

CHANGES_MAX: Final = 1_000
"""How many changes of keys one frame can have. The page shows only the last ones."""


class StreamQuery(msgspec.Struct, frozen=True):
    """The parameters of the stream."""

    after: Annotated[
        int,
        Meta(ge=0, le=10**18, description="Continue after the event with this `id`."),
    ] = 0
    watch: (
        Annotated[bytes, Meta(description="Also send the changes of keys with this prefix.")] | None
    ) = None


async def events(context: LiveContext, call: RouteCall) -> StreamResponse:
    """Send frames until the client disconnects."""
    last = call.request.headers.get("Last-Event-ID", "0")
    if not re.fullmatch(r"[0-9]{1,18}", last, re.ASCII):
        message = "Last-Event-ID must be the `id` of an event of this stream"
        raise HttpError(HTTPStatus.BAD_REQUEST, message)
    after = max(int(last), call.query.after)
    return await context.streams.send(call, _frames(context, after, call.query.watch))


async def last_hour(context: LiveContext, _: RouteCall) -> list[msgspec.Raw]:
    """Return the samples that the gateway takes also while no page is open."""
    return context.last_hour.events


async def incidents(context: LiveContext, _: RouteCall) -> list[object]:
    """Return the latest incidents, also from before the gateway's start, and the listed events."""
    await context.incidents.read_logs()
    return [*context.incidents.lines(), *context.incidents.events()]


async def _frames(context: LiveContext, after: int, prefix: bytes | None) -> Events:
    """Yield the frames after the given frame. Changes of keys travel in the next frame."""
    changes: list[StreamEvent] = []
    watch = asyncio.create_task(_collect(context, prefix, changes))
    try:
        async with contextlib.aclosing(context.events.frames(after)) as frames:
            async for frame in frames:
                data = frame.data
                if changes:
                    found = [{"kind": "change", "change": change.data} for change in changes]
                    data = data[:-1] + b"," + msgspec.json.encode(found)[1:]
                    changes.clear()
                yield StreamEvent(msgspec.Raw(data), id=str(frame.number))
    finally:
        watch.cancel()


async def _collect(context: LiveContext, prefix: bytes | None, changes: list[StreamEvent]) -> None:
    """Add the changes of keys with this prefix; None: of no key."""
    if prefix is None:
        return
    with contextlib.suppress(HttpError):
        found = watch_route.changes(context, checked_prefix(prefix))
        async with contextlib.aclosing(found):
            async for event in found:
                if isinstance(event.data, watch_route.Change) and len(changes) < CHANGES_MAX:
                    changes.append(event)
