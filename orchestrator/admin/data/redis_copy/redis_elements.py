"""Reads the elements of a collection from Redis: at once, or in pages through a temporary file."""

import sqlite3
from collections.abc import Iterator
from itertools import count, repeat
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.common.formats.stream_entries import id_text
from raftcache.store.collections.actions import CollectionType

from ..files.json_elements import parse_id
from ..files.parts import BYTES_MAX, ELEMENTS_MAX, Part
from .resp import RedisCommand
from .server import RedisServer, Refusal

PAGE_BYTES: Final = 1024 * 1024
PAGE_ELEMENTS_MAX: Final = 128
"""Pages stay short, because Redis can't limit a reply in bytes and element sizes may vary."""
LENGTH_COMMANDS: Final = {
    "string": "STRLEN",
    "list": "LLEN",
    "hash": "HLEN",
    "set": "SCARD",
    "zset": "ZCARD",
    "stream": "XLEN",
}
_SCANS: Final = {"hash": "HSCAN", "set": "SSCAN", "zset": "ZSCAN"}
_HIGHEST_ID: Final = b"\xff" * 16

_Position: TypeAlias = int | bytes | str
"""An index of a list, a cursor, or an ID of a stream."""


class RefusedReadError(Exception):
    """Redis has refused to read a key. The argument is its message."""


def accepted(reply: Any) -> Any:
    """Return a reply; raise :class:`RefusedReadError` if it is a refusal."""
    if isinstance(reply, Refusal):
        raise RefusedReadError(reply.message)
    return reply


def whole_read(kind: str, name: bytes) -> RedisCommand:
    """Return the command that reads all of a key."""
    match kind:
        case "string":
            return "GET", name
        case "list":
            return "LRANGE", name, 0, -1
        case "hash":
            return "HGETALL", name
        case "set":
            return "SMEMBERS", name
        case "zset":
            return "ZRANGE", name, 0, -1, "WITHSCORES"
        case _:
            return "XRANGE", name, "-", "+"


def part_of(kind: CollectionType, reply: list[Any]) -> Part:
    """Return the elements in a reply, as if they were a whole collection."""
    values: list[Any]
    if kind == "stream":
        members = [parse_id(entry_id.decode()) for entry_id, _ in reply]
        values = [msgspec.msgpack.encode(fields) for _, fields in reply]
        return Part(kind, len(members), 0, members, values, members[-1] if members else b"")
    if kind in {"list", "set"}:
        return Part(kind, len(reply), 0, reply)
    values = reply[1::2] if kind == "hash" else list(map(float, reply[1::2]))
    return Part(kind, len(values), 0, reply[::2], values)


def read_pages(
    server: RedisServer, kind: CollectionType, name: bytes, length: int
) -> Iterator[Part]:
    """Yield the elements of a collection, one page at a time.

    For a list or a stream, reading stops after about ``length`` elements, even if writers keep
    appending. Hashes, sets and sorted sets are scanned until Redis ends the scan.
    """
    position: _Position | None = 0
    wanted = 1
    remaining = length
    while position is not None and (remaining > 0 or kind in _SCANS):
        page, position = _read_page(server, kind, name, position, wanted)
        yield page
        remaining -= page.length
        fitting = wanted * PAGE_BYTES // (1 + sum(map(len, page.strings)))
        wanted = max(1, min(4 * wanted, fitting, PAGE_ELEMENTS_MAX))


def _read_page(
    server: RedisServer, kind: CollectionType, name: bytes, position: _Position, wanted: int
) -> tuple[Part, _Position | None]:
    """Return a page of elements and the position of the next page, which is None at the end."""
    if kind in _SCANS:
        cursor, reply = accepted(server.read(_SCANS[kind], name, position, "COUNT", wanted))
        return part_of(kind, reply), None if cursor == b"0" else cursor
    if kind == "list":
        end = int(position) + wanted
        reply = accepted(server.read("LRANGE", name, position, end - 1))
        return part_of(kind, reply), end if reply else None
    page = part_of(kind, accepted(server.read("XRANGE", name, position, "+", "COUNT", wanted)))
    return page, id_after(page.last_id) if page.members else None


def id_after(entry_id: bytes) -> str | None:
    """Return the next possible ID of a stream, or None after the highest ID."""
    if entry_id == _HIGHEST_ID:
        return None
    return id_text((int.from_bytes(entry_id) + 1).to_bytes(len(_HIGHEST_ID)))


class SpooledCollection:
    """Buffers one collection on disk, and drops the elements that a scan returns twice.

    A new instance discards the previous collection.
    """

    def __init__(self, scratch: sqlite3.Connection, kind: CollectionType) -> None:
        self.length = 0
        self.largest_bytes = 0
        self.last_id = b""
        self._kind = kind
        self._scratch = scratch
        scratch.execute(
            "CREATE TABLE IF NOT EXISTS elements"
            " (position, member, value, PRIMARY KEY (position, member)) WITHOUT ROWID"
        )
        scratch.execute("DELETE FROM elements")

    def add(self, page: Part) -> None:
        """Add the next elements."""
        positions = count(self.length) if self._kind == "list" else repeat(0)
        elements = zip(positions, page.members, page.values or repeat(None), strict=False)
        statement = "INSERT OR IGNORE INTO elements VALUES (?, ?, ?)"
        self.length += self._scratch.executemany(statement, elements).rowcount
        self.largest_bytes = max(self.largest_bytes, page.largest_bytes)
        self.last_id = max(self.last_id, page.last_id)

    def split(self) -> Iterator[Part]:
        """Yield the elements in parts that each fit into a request."""
        members: list[bytes] = []
        values: list[Any] = []
        offset = size = 0
        query = "SELECT member, value FROM elements ORDER BY position, member"
        for member, value in self._scratch.execute(query):
            if len(members) == ELEMENTS_MAX or size > BYTES_MAX:
                yield from Part(self._kind, self.length, offset, members, values).split()
                offset += len(members)
                members, values, size = [], [], 0
            members.append(member)
            if value is not None:
                values.append(value)
            size += len(member) + (len(value) if isinstance(value, bytes) else 0)
        yield from Part(self._kind, self.length, offset, members, values).split()
