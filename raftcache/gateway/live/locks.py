"""Lists locks, semaphores and elections for the live page.

``client.locks.lease_queue`` describes their keys.
"""

from collections import defaultdict
from collections.abc import Callable
from http import HTTPStatus
from operator import attrgetter
from typing import Final

import msgspec
from aiohttp.web_response import Response

from ...client import AsyncClient, Item
from ...formats.inspect_replies import LOCK_KEY, LOCK_KINDS, recipe_name
from ...limits import RANGE_LIMIT_MAX
from ..access.roles import Role
from ..api.routes import Content, Route
from ..http import responses
from ..http.call import Call
from ..http.json_text import Text, text_of
from ..http.urls import checked_prefix
from .folders import PAGE_KEYS, PAGES, FolderQuery, PartQuery, read_page

_LABEL_BYTES: Final = 200


class Contender(msgspec.Struct, frozen=True):
    """A client that holds a place or waits for one."""

    label: Text
    session: int
    create_rev: int


class LockQueue(msgspec.Struct, frozen=True):
    """The clients that want a name, in order. The first one holds it; of a semaphore, several."""

    kind: str
    name: Text
    contenders: list[Contender]


class LockQueues(msgspec.Struct, frozen=True):
    """The queues of a namespace. `more`: there are too many keys, and the rest is left out."""

    queues: list[LockQueue]
    more: bool


class LockNamespaces(msgspec.Struct, frozen=True):
    """The namespaces that have queues, among the keys up to `next`; null: up to the end."""

    namespaces: list[Text]
    next: Text | None


class Locks:
    """Handles the requests of the view of locks with the present ``client``."""

    def __init__(self, client: Callable[[], AsyncClient]) -> None:
        self._client = client

    def routes(self) -> list[Route]:
        """Return the routes."""
        return [
            Route(
                "GET",
                f"/api/v1/browser/{handler.__name__}",
                handler,
                f"Data browser of the live page: {summary}",
                role=Role.READ,
                query=query,
                responses={HTTPStatus.OK: Content("The result.", type=result)},
            )
            for handler, summary, query, result in (
                (self.locks, "list the locks of a namespace", FolderQuery, LockQueues),
                (self.namespaces, "find the namespaces with locks", PartQuery, LockNamespaces),
            )
        ]

    async def locks(self, call: Call) -> Response:
        """Return the queues of the namespace with this prefix."""
        namespace: bytes = call.query.prefix
        queues: defaultdict[tuple[bytes, bytes], list[Item[bytes]]] = defaultdict(list)
        more = False
        for kind in LOCK_KINDS:
            prefix = checked_prefix(namespace + kind + b"/")
            page = await read_page(self._client(), prefix, b"", RANGE_LIMIT_MAX, values=True)
            for item in page.items:
                if found := LOCK_KEY.match(item.key, len(namespace)):
                    queues[kind, found[2]].append(item)
            if page.more:
                more = True
                if cut := LOCK_KEY.match(page.items[-1].key, len(namespace)):
                    del queues[kind, cut[2]]  # Its holder may be among the keys that follow.
        shown = [_queue(*names, items) for names, items in queues.items()]
        return responses.document(LockQueues(shown, more))

    async def namespaces(self, call: Call) -> Response:
        """Search the next keys for namespaces that have queues."""
        prefix, after = checked_prefix(call.query.prefix), checked_prefix(call.query.after)
        found: set[bytes] = set()
        for _ in range(PAGES):
            page = await read_page(self._client(), prefix, after, PAGE_KEYS)
            matches = (LOCK_KEY.search(item.key) for item in page.items if item.session)
            found.update(match.string[: match.start()] for match in matches if match)
            after = page.items[-1].key if page.more else b""
            if not after:
                break
        names = [text_of(namespace) for namespace in sorted(found)]
        return responses.document(LockNamespaces(names, text_of(after) if after else None))


def _queue(kind: bytes, folder: bytes, items: list[Item[bytes]]) -> LockQueue:
    contenders = [
        Contender(text_of(item.value[:_LABEL_BYTES]), item.session, item.create_rev)
        for item in sorted(items, key=attrgetter("create_rev"))
    ]
    return LockQueue(kind.decode(), text_of(recipe_name(folder)), contenders)
