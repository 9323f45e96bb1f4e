"""Finds what "Delete folder" keeps unless the user says otherwise, so that the page can name it."""

import msgspec

from raftcache.client import Item, raw
from raftcache.common.formats.inspect_replies import LOCK_KEY, queue_name, recipe_name
from raftcache.common.formats.job_keys import prefix_of_queue
from raftcache.common.formats.lock_keys import DELAY_FOLDER
from raftcache.gateway.api.context import Context
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.json_text import Text, text_of
from raftcache.gateway.http.responses import result_of
from raftcache.gateway.http.urls import checked_prefix
from raftcache.job_systems.queues import needs_workers
from raftcache.operations import PINNED_SUFFIX, REDIS_PREFIXES

from .folders import PAGE_KEYS, PAGES, read_page


class KeptKeys(msgspec.Struct, frozen=True):
    """What the keys up to `next` belong to; null: up to the end of the folder."""

    names: list[tuple[str | int, Text]]
    """Pairs of a kind and a name. The kind of a possible Redis queue is its database."""
    count: int
    """How many keys were examined."""
    next: Text | None
    job_databases: list[int] = []
    """The databases that have jobs in the folder. Only the last response has this and the next."""
    enclosing_database: int | None = None
    """The database in which the folder lies, if it holds jobs. Its queues may have any name."""


async def kept_keys(context: Context, call: RouteCall) -> KeptKeys:
    """Search the next keys of a folder for queues and locks."""
    prefix, after = checked_prefix(call.query.prefix), checked_prefix(call.query.after)
    found: dict[tuple[str | int, bytes], None] = {}
    count = 0
    for _ in range(PAGES):
        page = await read_page(context, prefix, after, PAGE_KEYS)
        found |= dict.fromkeys(filter(None, map(_owner_of, page.items)))
        count += len(page.items)
        after = page.items[-1].key if page.more else b""
        if not after:
            break
    names = [(kind, text_of(name)) for kind, name in found]
    if after:
        return KeptKeys(names, count, text_of(after))
    databases = await _job_databases(context, prefix)
    starts = [start for start in REDIS_PREFIXES if prefix.startswith(start)]
    enclosing = await _job_databases(context, starts[0]) if starts else []
    return KeptKeys(names, count, None, databases, *enclosing)


async def _job_databases(context: Context, prefix: bytes) -> list[int]:
    return sorted(await result_of(raw.job_databases(context.client, prefix), is_read=True))


def _owner_of(item: Item[bytes]) -> tuple[str | int, bytes] | None:
    key = item.key
    if item.session or DELAY_FOLDER in key or (key.endswith(PINNED_SUFFIX) and item.ttl is None):
        if queue := queue_name(prefix_of_queue(key)):
            return "queue", queue.namespace + queue.name
        if lock := LOCK_KEY.search(key):
            return "lock", key[: lock.start()] + recipe_name(lock[2])
        return "other", key
    if item.type in ("list", "zset", "stream") and key.startswith(REDIS_PREFIXES):
        _, database, name = key.split(b"/", 2)
        return (int(database), name) if needs_workers(name, item.type) else None
    return None
