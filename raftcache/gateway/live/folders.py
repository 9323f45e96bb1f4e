"""Shows keys as folders for the live page. A folder is a prefix that ends with ``/`` or ``:``.

Every request does a bounded amount of work, and tells where the next one continues. All reads are
ranges, because a ``get`` would extend a sliding key and count as a use for eviction.
"""

from itertools import groupby
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from raftcache.client import Item, Page, raw
from raftcache.common.formats.inspect_replies import folder_of
from raftcache.gateway.api.context import Context
from raftcache.gateway.api.fences import FenceQuery
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.json_text import Text, text_of
from raftcache.gateway.http.responses import result_of
from raftcache.gateway.http.urls import checked_key, checked_prefix
from raftcache.limits import KEY_BYTES_MAX

ROWS: Final = 100
"""The most entries of a list."""
PAGE_KEYS: Final = 2_000
"""The most keys that a node reads or deletes at a time, so that it stays responsive."""
PAGES: Final = 10
"""How many of these pages one search reads."""
VALUE_BYTES: Final = 2 * 1024 * 1024
"""After this many bytes of values, a request reads no more of them."""

_Prefix: TypeAlias = Annotated[bytes, Meta(description="The start of all its keys.")]


class FolderQuery(msgspec.Struct, frozen=True):
    """A folder."""

    prefix: _Prefix = b""


class DeleteQuery(FenceQuery, frozen=True):
    """A folder to delete."""

    prefix: _Prefix = b""
    keep: Annotated[bool, Meta(description="Keep locks, queues and databases with jobs.")] = False


class PartQuery(FolderQuery, frozen=True):
    """A part of a folder."""

    after: Annotated[bytes, Meta(description="`next` of the previous response.")] = b""


class ListQuery(PartQuery, frozen=True):
    """The entries of a folder, or the keys in it that contain a text after its prefix."""

    search: Annotated[
        bytes, Meta(max_length=256, description="Text in any case; `*` stands for any bytes.")
    ] = b""


class FolderEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A key, or a folder with `count` keys."""

    name: Text
    count: int | None = None
    size: int | None = None
    """The bytes of its values, if they were read."""
    mod_rev: int | None = None
    ttl_ms: int | None = None
    bound: bool = False
    type: str = "string"
    length: int | None = None
    """The number of elements of a collection."""


class FolderList(msgspec.Struct, frozen=True):
    """Entries of a folder that has `count` keys. `next` is null if no more follow."""

    entries: list[FolderEntry]
    count: int
    next: Text | None


class FolderSize(msgspec.Struct, frozen=True):
    """The bytes of the values up to the key `next`; null: up to the end of the folder."""

    size: int
    next: Text | None


class KeySize(msgspec.Struct, frozen=True):
    """The bytes of a value; null if the key does not exist."""

    size: int | None


class FolderDeleted(msgspec.Struct, frozen=True):
    """How many keys were deleted, and whether the folder has more."""

    deleted: int
    more: bool


async def entries(context: Context, call: RouteCall) -> FolderList:
    """Return the next entries of a folder, or the next keys that a search finds."""
    query: ListQuery = call.query
    prefix, after = checked_prefix(query.prefix), checked_prefix(query.after)
    if query.search:
        entries, last = await _search(context, prefix, after, query.search)
    else:
        entries, last = await _list(context, prefix, after)
    count = await _count(context, prefix)
    return FolderList(entries, count, text_of(last) if last else None)


async def size(context: Context, call: RouteCall) -> FolderSize:
    """Return the size of the next part of a folder."""
    prefix, after = checked_prefix(call.query.prefix), checked_prefix(call.query.after)
    size = 0
    for _ in range(PAGES):
        page = await read_page(context, prefix, after, PAGE_KEYS, values=True)
        size += sum(map(_size_of, page.items))
        after = page.items[-1].key if page.more else b""
        if not after or size >= VALUE_BYTES:
            break
    return FolderSize(size, text_of(after) if after else None)


async def key_size(context: Context, call: RouteCall) -> KeySize:
    """Return the size of the value of the key that equals the prefix."""
    key = checked_key(call.query.prefix)
    page = await read_page(context, key, b"", 1, values=True)
    sizes = (_size_of(item) for item in page.items if item.key == key)
    return KeySize(next(sizes, None))


async def delete(context: Context, call: RouteCall) -> FolderDeleted:
    """Delete the first keys of a folder, or with ``keep`` all at once. It needs a prefix."""
    prefix = checked_key(call.query.prefix)
    client = context.client
    if call.query.keep:
        deleted = await result_of(raw.delete_around_jobs(client, prefix, call.query.fence))
        return FolderDeleted(deleted, more=False)
    page = await read_page(context, prefix, b"", PAGE_KEYS + 1)
    if page.more:
        deletion = client.delete_range(start=prefix, end=page.items[-1].key, fence=call.query.fence)
    else:
        deletion = client.delete_range(prefix, fence=call.query.fence)
    return FolderDeleted(await result_of(deletion), page.more)


async def _list(context: Context, prefix: bytes, after: bytes) -> tuple[list[FolderEntry], bytes]:
    """Return entries, and the name of the last one if others follow."""
    entries: list[FolderEntry] = []
    budget = VALUE_BYTES
    while True:
        values = budget > 0
        is_folder = folder_of(prefix, after)
        # A folder is skipped up to the last key that it can have.
        last = after.ljust(KEY_BYTES_MAX, b"\xff") if is_folder else after
        page = await read_page(context, prefix, last, ROWS + 1, values=values)
        budget -= sum(len(item.value) for item in page.items)
        for name, group in groupby(
            page.items, lambda listed: folder_of(prefix, listed.key) or listed.key
        ):
            if len(entries) == ROWS:
                return entries, after
            items = list(group)
            after = name
            size = sum(map(_size_of, items)) if values else None
            if not folder_of(prefix, name):
                entries.append(_key_entry(items[0], size))
            elif page.more and items[-1] is page.items[-1]:
                entries.append(FolderEntry(text_of(name), await _count(context, name)))
            else:
                entries.append(FolderEntry(text_of(name), len(items), size))
        if not page.more:
            return entries, b""


async def _search(
    context: Context, prefix: bytes, after: bytes, search: bytes
) -> tuple[list[FolderEntry], bytes]:
    """Return keys, and the last one that was examined if others follow."""
    text, folder = _caseless(search), _caseless(prefix)
    parts = text.split("*")
    # The results show whole keys, so a text may begin with the folder, as they do.
    start = 0 if text.startswith(folder) and text != folder else len(prefix)
    entries: list[FolderEntry] = []
    for _ in range(PAGES):
        page = await read_page(context, prefix, after, PAGE_KEYS)
        for item in page.items:
            if _contains(_caseless(item.key[start:]), parts):
                if len(entries) == ROWS:
                    return entries, after
                entries.append(_key_entry(item, None))
            after = item.key
        if not page.more:
            return entries, b""
    return entries, after


async def _count(context: Context, prefix: bytes) -> int:
    return await result_of(context.client.count(prefix), is_read=True)


async def read_page(
    context: Context, prefix: bytes, after: bytes, limit: int, *, values: bool = False
) -> Page[bytes]:
    """Return the keys with a prefix that follow ``after``; empty: the first ones."""
    if values:
        requested = raw.page_with_collections(context.client, prefix, after or None, limit)
    else:
        requested = context.client.range(prefix, after=after or None, limit=limit, keys_only=True)
    return await result_of(requested, is_read=True)


def _size_of(item: Item[bytes]) -> int:
    return len(item.value) if item.size is None else item.size


def _key_entry(item: Item[bytes], size: int | None) -> FolderEntry:
    ttl_ms = None if item.ttl is None else round(item.ttl * 1_000)
    size = size if item.size is None else item.size
    rest = item.mod_rev, ttl_ms, bool(item.session), item.type, item.length
    return FolderEntry(text_of(item.key), None, size, *rest)


def _caseless(text: bytes) -> str:
    return text.decode(errors="surrogateescape").casefold()


def _contains(key: str, parts: list[str]) -> bool:
    """Return whether a key has these parts in this order."""
    position = 0
    for part in parts:
        position = key.find(part, position)
        if position < 0:
            return False
        position += len(part)
    return True
