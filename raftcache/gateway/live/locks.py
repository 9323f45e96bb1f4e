"""Lists locks, semaphores and elections for the live page.

``client.locks.lease_queue`` describes their keys.
"""

from collections import defaultdict
from contextlib import suppress
from operator import attrgetter
from typing import Final

import msgspec

from raftcache.client import Item, raw
from raftcache.common.formats.inspect_replies import (
    LOCK_KEY,
    LOCK_KINDS,
    SESSION_LOCKS_MAX,
    LockHolder,
    SessionInfo,
    recipe_name,
)
from raftcache.errors import RequestError
from raftcache.gateway.api.context import Context
from raftcache.gateway.api.inspection import collect
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.json_text import Text, text_of
from raftcache.gateway.http.urls import checked_prefix
from raftcache.limits import RANGE_LIMIT_MAX
from raftcache.monitoring.inspection.steps import (
    ANSWER_SECONDS,
    Collection,
    PageReader,
    ask_statuses,
)

from .folders import read_page

_LABEL_BYTES: Final = 200


class Contender(msgspec.Struct, frozen=True):
    """A client that holds or waits for a lock, a permit or a leadership."""

    label: Text
    session: int
    create_rev: int


class LockQueue(msgspec.Struct, frozen=True):
    """The clients that want a name, in order. The first one holds it; of a semaphore, several."""

    kind: str
    name: Text
    contenders: list[Contender]
    asked_ms: int | None
    """How long ago the first contender asked for the lease; null: unknown."""
    held_ms: int | None
    """For how long the first contender has held the lease; null: unknown."""


class LockQueues(msgspec.Struct, frozen=True):
    """The queues of a namespace. `more`: there are too many keys, and the rest is left out."""

    queues: list[LockQueue]
    more: bool


class LockNamespaces(msgspec.Struct, frozen=True):
    """The empty namespace, and those with queues. `more`: a client has too many to list all."""

    namespaces: list[Text]
    more: bool


async def locks(context: Context, call: RouteCall) -> LockQueues:
    """Return the queues of the namespace with this prefix."""
    namespace: bytes = call.query.prefix
    queues: defaultdict[tuple[bytes, bytes], list[Item[bytes]]] = defaultdict(list)
    more = False
    for kind in LOCK_KINDS:
        prefix = checked_prefix(namespace + kind + b"/")
        page = await read_page(context, prefix, b"", RANGE_LIMIT_MAX, values=True)
        for item in page.items:
            if found := LOCK_KEY.match(item.key, len(namespace)):
                queues[kind, found[2]].append(item)
        if page.more:
            more = True
            if cut := LOCK_KEY.match(page.items[-1].key, len(namespace)):
                del queues[kind, cut[2]]  # Its holder may be among the keys that follow.
    holders = await _holders(context, namespace) if queues else {}
    shown = [_queue(*names, items, holders) for names, items in queues.items()]
    return LockQueues(shown, more)


async def _holders(context: Context, namespace: bytes) -> dict[int, LockHolder]:
    """Return the holders by the revisions of their keys; none if the leader does not tell them."""
    fields: raw.NodeRequest = {"topic": "locks", "prefix": namespace}
    with suppress(RequestError):
        reply = await raw.request(context.client, "inspect", fields, raw.Kind.READ, ANSWER_SECONDS)
        if reply["leader"]:  # Otherwise its state may be old.
            holders = msgspec.convert(reply["items"], list[LockHolder])
            return {holder.create_rev: holder for holder in holders}
    return {}


async def namespaces(context: Context, _: RouteCall) -> LockNamespaces:
    """Find the namespaces with queues. Their keys are bound, so no other keys need to be read."""
    sessions = await collect(context, _sessions())
    matches = (LOCK_KEY.search(bound.key) for session in sessions for bound in session.bound)
    found = {match.string[: match.start()] for match in matches if match}
    more = any(len(session.bound) >= SESSION_LOCKS_MAX for session in sessions)
    return LockNamespaces([text_of(namespace) for namespace in sorted({b"", *found})], more)


def _sessions() -> Collection[list[SessionInfo]]:
    statuses, _ = yield from ask_statuses()
    return (yield from PageReader(statuses).items("sessions", "after_session", SessionInfo))


def _queue(
    kind: bytes, folder: bytes, items: list[Item[bytes]], holders: dict[int, LockHolder]
) -> LockQueue:
    contenders = [
        Contender(text_of(item.value[:_LABEL_BYTES]), item.session, item.create_rev)
        for item in sorted(items, key=attrgetter("create_rev"))
    ]
    holder = holders.get(contenders[0].create_rev)
    ages = (holder.asked_ms, holder.held_ms) if holder else (None, None)
    return LockQueue(kind.decode(), text_of(recipe_name(folder)), contenders, *ages)
