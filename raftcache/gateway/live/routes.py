"""The routes of the live page."""

import asyncio
import contextlib
import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Annotated, Final

import msgspec
from aiohttp.web_response import StreamResponse
from msgspec import Meta

from ..access.roles import Role
from ..api.cluster_command import ClusterCommand
from ..api.routes import Content, Route
from ..api.watch_route import Change, Watches
from ..http.call import Call
from ..http.event_streams import Events, EventStreams, StreamEvent
from ..http.responses import HttpError
from ..http.urls import checked_prefix
from ..settings import NodeAddress, Settings
from .commands import Commands
from .events import Ask, LiveEvents
from .page import LivePage
from .recordings import Recordings

OK: Final = HTTPStatus.OK
FILE_TYPES: Final = ("text/javascript", "text/css", "text/html", "image/svg+xml")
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


class Live:
    """The live page with its stream of events and its commands."""

    def __init__(
        self,
        settings: Settings,
        command: ClusterCommand,
        streams: EventStreams,
        watches: Watches,
        ask: Ask,
    ) -> None:
        self._streams = streams
        self._watches = watches
        self._page = LivePage()
        self._events = LiveEvents(settings, ask)
        self._commands = Commands(command, settings, self._events.processes)

    def use(self, nodes: Sequence[NodeAddress]) -> None:
        """Show these nodes."""
        self._events.use(nodes)
        self._commands.use(nodes)

    async def close(self) -> None:
        """Stop receiving events."""
        await self._events.close()

    def routes(self) -> list[Route]:
        """Return the routes of the page."""
        return [
            Route(
                "GET",
                "/",
                self._page.index,
                "Show the live page",
                role=Role.NONE,
                responses={OK: Content("The page.", ("text/html",))},
            ),
            Route(
                "GET",
                "/static/{file}",
                self._page.file,
                "Return a file of the live page",
                role=Role.NONE,
                responses={OK: Content("The file.", FILE_TYPES)},
            ),
            Route(
                "GET",
                "/api/v1/events",
                self._stream,
                "Stream the events of all nodes",
                role=Role.READ,
                query=StreamQuery,
                headers=("Last-Event-ID",),
                responses={OK: Content("Arrays of events.", ("text/event-stream",))},
            ),
            Recordings().route(),
            *self._commands.routes(),
        ]

    async def _stream(self, call: Call) -> StreamResponse:
        last = call.request.headers.get("Last-Event-ID", "0")
        if not re.fullmatch(r"[0-9]{1,18}", last, re.ASCII):
            message = "Last-Event-ID must be the `id` of an event of this stream"
            raise HttpError(HTTPStatus.BAD_REQUEST, message)
        after = max(int(last), call.query.after)
        return await self._streams.send(call, self._frames(after, call.query.watch))

    async def _frames(self, after: int, prefix: bytes | None) -> Events:
        """Yield the frames after this one. Changes of keys travel in the next frame."""
        changes: list[StreamEvent] = []
        watch = asyncio.create_task(self._collect(prefix, changes))
        try:
            async with contextlib.aclosing(self._events.frames(after)) as frames:
                async for frame in frames:
                    data = frame.data
                    if changes:
                        found = [{"kind": "change", "change": one.data} for one in changes]
                        data = data[:-1] + b"," + msgspec.json.encode(found)[1:]
                        changes.clear()
                    yield StreamEvent(msgspec.Raw(data), id=str(frame.number))
        finally:
            watch.cancel()

    async def _collect(self, prefix: bytes | None, changes: list[StreamEvent]) -> None:
        """Add the changes of keys with this prefix; None: of no key."""
        if prefix is None:
            return
        with contextlib.suppress(HttpError):
            async with contextlib.aclosing(self._watches.changes(checked_prefix(prefix))) as found:
                async for event in found:
                    if isinstance(event.data, Change) and len(changes) < CHANGES_MAX:
                        changes.append(event)
