"""Writes keys to a Redis server. A collection gets its real name only when it is complete."""

from hashlib import sha256
from itertools import chain
from typing import Any, Final

from raftcache.common.stream_entries import fields_of, id_text

from ..files.parts import Part
from ..files.rows import Row
from .server import RedisCommand, RedisServer, Refusal

_STAGING_MS: Final = 3_600_000
"""The staging key of an interrupted export expires after this time."""


class RedisWriter:
    """Writes rows.

    Without ``overwrite``, ``SET NX`` and ``RENAMENX`` keep existing keys. This also protects a key
    that a client creates during the export.
    """

    def __init__(self, server: RedisServer, *, overwrite: bool) -> None:
        self._server = server
        self._overwrite = overwrite

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Write rows; return the names that were not written because they exist."""
        self._server.read("PING")  # Unlike a write, it reconnects after an idle timeout.
        if refusal := self._server.select(database):
            raise self._server.refused(f"SELECT {database}", refusal)
        # A pipeline continues after an error, so nothing is renamed before these have succeeded.
        self._send([command for row in rows if row.part for command in _stage(row, row.part)])
        complete = [row for row in rows if row.is_last]
        replies = self._send([*map(self._publish, complete)])
        kept = [row for row, reply in zip(complete, replies, strict=True) if not reply]
        self._send([("DEL", _staging_name(row.key)) for row in kept if row.part])
        return [row.key for row in kept]

    def _publish(self, row: Row) -> RedisCommand:
        if row.part:
            return "RENAME" if self._overwrite else "RENAMENX", _staging_name(row.key), row.key
        lifetime = () if row.ttl_ms is None else ("PX", row.ttl_ms)
        return "SET", row.key, row.value, *lifetime, *(() if self._overwrite else ("NX",))

    def _send(self, commands: list[RedisCommand]) -> list[Any]:
        replies = self._server.send_all(commands)
        for command, reply in zip(commands, replies, strict=True):
            # A staging key may have expired or been evicted. The comparison finds out which.
            if isinstance(reply, Refusal) and "no such key" not in reply.message:
                self._discard_staging_keys(commands)
                raise self._server.refused(command[0], reply)
        return replies

    def _discard_staging_keys(self, commands: list[RedisCommand]) -> None:
        staged = {command[1] for command in commands if command[0] != "SET"}
        self._server.send_all([("DEL", name) for name in staged])


def _staging_name(name: bytes) -> bytes:
    """Return the temporary key in which a collection is built before it is renamed.

    The name contains a digest, so that it does not collide with other keys. A repeated export
    replaces the same temporary key.
    """
    return b"%s.raftcache-export-%s" % (name, sha256(name).hexdigest()[:16].encode())


def _stage(row: Row, part: Part) -> list[RedisCommand]:
    """Return the commands that add a part to the staging key of its collection."""
    name = _staging_name(row.key)
    commands: list[RedisCommand] = [] if part.offset else [("DEL", name)]
    commands += _additions(name, part)
    ttl_ms = row.ttl_ms if row.is_last else _STAGING_MS
    commands.append(("PERSIST", name) if ttl_ms is None else ("PEXPIRE", name, ttl_ms))
    return commands


def _additions(name: bytes, part: Part) -> list[RedisCommand]:
    if part.type in {"list", "set"}:
        return [("RPUSH" if part.type == "list" else "SADD", name, *part.members)]
    if part.type == "zset":
        return [("ZADD", name, *chain(*zip(part.values, part.members, strict=True)))]
    elements = zip(part.members, part.values, strict=True)
    if part.type == "hash":
        return [("HSET", name, *chain(*elements))]
    commands: list[RedisCommand] = [
        ("XADD", name, id_text(entry_id), *(fields_of(value) or (b"value", value)))
        for entry_id, value in elements
    ]
    if part.lacks_last_entry:
        last_id = id_text(part.last_id)
        commands += [("XADD", name, last_id, "", ""), ("XDEL", name, last_id)]
    return commands
