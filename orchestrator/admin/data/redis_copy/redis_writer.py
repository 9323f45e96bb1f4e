"""Writes keys to a Redis server. A collection gets its real name only when it is complete."""

from contextlib import suppress
from hashlib import sha256
from itertools import chain, starmap
from typing import Any, Final

from ....display import shorten
from ....errors import CheckFailed
from ..files.parts import Part
from ..files.rows import Row
from .findings import Findings
from .optional_commands import Check
from .redis_elements import LENGTH_COMMANDS
from .resp import RedisCommand
from .server import RedisServer, RedisUnavailable, Refusal
from .stream_commands import StreamCommands

_STAGING_MS: Final = 3_600_000
"""A staging key outlives its last addition, and its collection's time to live, by this time."""
_MISSING_KEY_ERRORS: Final = ("no such key", "NOGROUP", "requires the key to exist")


def check_destination(server: RedisServer, findings: Findings) -> None:
    """Refuse a replica. Even if it accepts writes, its next full synchronization discards them."""
    if (is_replica := server.is_replica()) is None:
        findings.unknown(Check.ROLE)
    elif is_replica:
        raise CheckFailed(
            f"{server.address} is a replica",
            hint="use the address of its master",
            nothing_was="copied",
        )


class RedisWriter:
    """Writes rows until :meth:`close`.

    Without ``overwrite``, ``SET NX`` and ``RENAMENX`` keep existing keys. This also protects a key
    that a client creates during the export.

    Redis may evict a staging key before any command, and the next addition then creates it again.
    So a key is renamed only if it has the right length after its last addition. If it is evicted
    after that, nothing is left to rename, and the comparison reports the missing key.
    """

    def __init__(self, server: RedisServer, *, overwrite: bool) -> None:
        self._server = server
        self._overwrite = overwrite
        self._may_evict_expiring_keys = _may_evict_expiring_keys(server)
        self._staged: set[bytes] = set()
        """The collections that may have a staging key in the selected database."""
        self._existing: set[bytes] = set()
        """The collections whose remaining parts are skipped, because Redis has their names."""
        self._streams = StreamCommands(server)
        self._first_groups: dict[bytes, bytes] = {}
        """The first consumer group of each unfinished stream. An eviction would remove it."""

    def close(self) -> None:
        """Delete the staging keys of unfinished collections, if Redis can still be reached."""
        if self._staged:
            self._server.close()  # An interruption may have left replies unread.
            with suppress(RedisUnavailable):
                self._server.send_all([("DEL", _staging_name(name)) for name in self._staged])

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Write rows; return the names that were not written because they exist."""
        self._server.read("PING")  # Unlike a write, it reconnects after an idle timeout.
        if refusal := self._server.select(database):
            raise self._server.refused(f"SELECT {database}", refusal)
        self._begin([row.key for row in rows if row.part and row.part.is_first])
        wanted = [row for row in rows if row.key not in self._existing]
        # A pipeline continues after an error, so nothing is renamed before these have succeeded.
        self._stage([(row, row.part) for row in wanted if row.part])
        kept = self._publish([row for row in wanted if row.is_last])
        finished = {row.key for row in rows if row.is_last}
        kept += self._existing & finished
        self._existing -= finished
        self._staged -= finished
        return kept

    def _begin(self, names: list[bytes]) -> None:
        """Delete what an earlier export has staged, and find the collections to skip.

        To stage a collection that Redis already has would need its memory twice.
        """
        self._send([("DEL", _staging_name(name)) for name in names])
        if not self._overwrite:
            kinds = self._send([("TYPE", name) for name in names])
            self._existing |= {
                name for name, kind in zip(names, kinds, strict=True) if kind != b"none"
            }

    def _stage(self, parts: list[tuple[Row, Part]]) -> None:
        """Add parts to their staging keys, and check that these keys have lost no element."""
        self._staged |= {row.key for row, _ in parts}
        self._send(list(chain.from_iterable(starmap(self._staging_commands, parts))))
        newest = {row.key: part for row, part in parts}
        lengths = self._send(
            [(LENGTH_COMMANDS[part.type], _staging_name(name)) for name, part in newest.items()]
        )
        without_groups = self._streams_that_lost_groups(parts)
        for (name, part), length in zip(newest.items(), lengths, strict=True):
            if length != part.end or name in without_groups:
                shown = shorten(name.decode(errors="replace"))
                raise CheckFailed(
                    f"{self._server.address} has evicted or lost the unfinished copy of the "
                    f"{part.type} {shown!r}, so that key was not written",
                    hint="raise maxmemory in Redis",
                )

    def _streams_that_lost_groups(self, parts: list[tuple[Row, Part]]) -> set[bytes]:
        """Find evictions before the first entry of a stream, which its length does not show."""
        for row, part in parts:
            if part.is_first and part.groups:
                self._first_groups[row.key] = part.groups[0].group
        names = [row.key for row, part in parts if part.is_last and part.groups_offset]
        replies = self._send(
            [("XPENDING", _staging_name(name), self._first_groups.pop(name)) for name in names]
        )
        pairs = zip(names, replies, strict=True)
        return {name for name, reply in pairs if isinstance(reply, Refusal)}

    def _staging_commands(self, row: Row, part: Part) -> list[RedisCommand]:
        """Return the commands that add a part to the staging key of its collection.

        That key expires, in case the export is killed. The exception is a lasting collection under
        a ``volatile-`` policy, which would then evict the staging key instead of other keys.
        """
        name = _staging_name(row.key)
        additions = self._streams.additions if part.type == "stream" else _additions
        commands = list(additions(name, part))
        if row.ttl_ms is not None or not self._may_evict_expiring_keys:
            commands.append(("PEXPIRE", name, (row.ttl_ms or 0) + _STAGING_MS))
        return commands

    def _publish(self, rows: list[Row]) -> list[bytes]:
        """Write strings and rename complete collections; return the names that already exist."""
        expiries = [_final_expiry(row) for row in rows if row.part]
        replies = self._send([*expiries, *map(self._publishing_command, rows)])[len(expiries) :]
        kept = [row for row, reply in zip(rows, replies, strict=True) if not reply]
        self._send([("DEL", _staging_name(row.key)) for row in kept if row.part])
        return [row.key for row in kept]

    def _publishing_command(self, row: Row) -> RedisCommand:
        if row.part:
            return "RENAME" if self._overwrite else "RENAMENX", _staging_name(row.key), row.key
        lifetime = () if row.ttl_ms is None else ("PX", row.ttl_ms)
        return "SET", row.key, row.value, *lifetime, *(() if self._overwrite else ("NX",))

    def _send(self, commands: list[RedisCommand]) -> list[Any]:
        replies = self._server.send_all(commands)
        for command, reply in zip(commands, replies, strict=True):
            # A staging key may have expired or been evicted. The comparison finds out which.
            if isinstance(reply, Refusal) and not _is_about_missing_key(reply):
                raise self._server.refused(command[0], reply)
        return replies


def _is_about_missing_key(refusal: Refusal) -> bool:
    return any(text in refusal.message for text in _MISSING_KEY_ERRORS)


def _may_evict_expiring_keys(server: RedisServer) -> bool:
    """Return whether Redis may evict a key because it has a time to live. True if unknown."""
    facts = server.info("memory")
    policy = facts.get("maxmemory_policy", "volatile-")
    return facts.get("maxmemory") != "0" and policy.startswith("volatile-")


def _final_expiry(row: Row) -> RedisCommand:
    """Return the command that gives a staging key the time to live of its collection."""
    name = _staging_name(row.key)
    return ("PERSIST", name) if row.ttl_ms is None else ("PEXPIRE", name, row.ttl_ms)


def _staging_name(name: bytes) -> bytes:
    """Return the temporary key in which a collection is built before it is renamed.

    The name contains a digest, so that it does not collide with other keys. A repeated export
    replaces the same temporary key.
    """
    return b"%s.raftcache-export-%s" % (name, sha256(name).hexdigest()[:16].encode())


def _additions(name: bytes, part: Part) -> list[RedisCommand]:
    if part.type in {"list", "set"}:
        return [("RPUSH" if part.type == "list" else "SADD", name, *part.members)]
    if part.type == "zset":
        return [("ZADD", name, *chain(*zip(part.values, part.members, strict=True)))]
    return [("HSET", name, *chain(*zip(part.members, part.values, strict=True)))]
