"""Shows the elements of a collection page by page, for the live page."""

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from raftcache.client import raw
from raftcache.common.formats.stream_entries import fields_of, id_text
from raftcache.gateway.api.context import Context
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.json_text import Text, text_of
from raftcache.gateway.http.responses import result_of
from raftcache.gateway.http.urls import checked_key
from raftcache.store.collections.actions import Ranks, Slice

ROWS: Final = 50
"""The maximum number of elements per page."""
SHOWN_BYTES: Final = 2_000
"""Members and values are truncated to this many bytes, or characters if they are text."""


class ElementsQuery(msgspec.Struct, frozen=True):
    """A page of a collection."""

    key: Annotated[bytes, Meta(description="The key of the collection.")] = b""
    offset: Annotated[int, Meta(ge=0, le=2**53, description="How many elements to skip.")] = 0
    whole: Annotated[bool, Meta(description="Only one element, but in full.")] = False


class Excerpt(msgspec.Struct, frozen=True):
    """The beginning of `size` bytes."""

    text: Text
    size: int


class Elements(msgspec.Struct, frozen=True):
    """Some of the `length` elements of a collection. `type` is null if the key does not exist."""

    type: str | None
    length: int
    rows: list[list[Excerpt]]
    """Each element, or its field, member or ID followed by its value, score or fields."""


async def elements(context: Context, call: RouteCall) -> Elements:
    """Return the next elements of a collection."""
    query: ElementsQuery = call.query
    action = Slice(Ranks(query.offset, query.offset + (0 if query.whole else ROWS - 1)))
    fields: raw.Operation = {"key": checked_key(query.key), "action": action}
    requested = raw.request(context.client, "collection_read", fields, raw.Kind.READ, None)
    reply = await result_of(requested, is_read=True)
    kind = reply["collection_type"]
    columns = [reply["members"] or []]
    if kind == "stream":
        columns = [[id_text(member).encode() for member in columns[0]]]
        columns.append(list(map(_entry_text, reply["values"] or ())))
    elif kind == "zset":
        columns.append(list(map(_score_text, reply["scores"] or ())))
    elif kind == "hash":
        columns.append(reply["values"] or [])
    shown = _whole if query.whole else excerpt_of
    rows = [list(map(shown, cells)) for cells in zip(*columns, strict=True)]
    return Elements(kind, reply["length"], rows)


def _score_text(score: float) -> bytes:
    return repr(score).removesuffix(".0").encode()


def _entry_text(value: bytes) -> bytes:
    if (fields := fields_of(value)) is None:
        return value
    return b", ".join(b"%b=%b" % pair for pair in zip(fields[::2], fields[1::2], strict=False))


def _whole(data: bytes) -> Excerpt:
    return Excerpt(text_of(data), len(data))


def excerpt_of(data: bytes) -> Excerpt:
    """Return what the page shows of a value."""
    text = text_of(data)
    return Excerpt(
        text[:SHOWN_BYTES] if isinstance(text, str) else text_of(data[:SHOWN_BYTES]), len(data)
    )
