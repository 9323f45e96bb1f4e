"""Does random operations through the Redis gateway, and records them.

The history has the keys as native clients see them, so that these can read them at the end. The
client repeats nothing: each operation is one command, or one transaction.
"""

import random
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from raftcache.common.system.lua_package import has_lua
from raftcache.errors import DefiniteError, RequestError

from ...checker.collection_model import COMMANDS
from ...checker.history import Arguments, Part, Result, text
from ..collection_commands import TYPES_IN_MIX, WHOLE_READS, draw_command
from ..scenario import Load
from .operations import TTLS_MS, draw_key, draw_kind, unique_values
from .recording import HistoryRecorder
from .redis_connection import RedisConnection

PREFIX: Final = "redis/0/"
"""The prefix of the keys of database 0 (docs/guides/redis.md)."""
_INCR_SCRIPT: Final = """
local sum = (redis.call('GET', KEYS[1]) or 0) + 1
redis.call('SET', KEYS[1], sum)
return sum
"""


class _Aborted(DefiniteError):  # noqa: N818 - as the other errors: the fact
    """A watched key has changed, perhaps back to the same value."""

    code = "aborted"


def collections_of(load: Load) -> list[tuple[str, str]]:
    """Return the key and the name of the type of each collection that a load may write."""
    used = [type_name for word, type_name in TYPES_IN_MIX.items() if load.mix.get(word)]
    return [(f"{load.prefix}{name}/{number}", name) for name in used for number in range(load.keys)]


class RedisOperations:
    """The operations of one client, with the arguments of ``RandomOperations``."""

    def __init__(
        self,
        number: int,
        connection: RedisConnection,
        recorder: HistoryRecorder,
        chance: random.Random,
        load: Load,
    ) -> None:
        self._name = f"c{number}"
        self._send = connection.send
        self._recorder = recorder
        self._chance = chance
        self._load = load
        self._has_lua = has_lua()
        self._new_value = unique_values(self._name, chance, load).__next__

    def perform(self) -> None:
        """Do the next operation."""
        kind, write = draw_kind(self._chance, self._load)
        with suppress(RequestError):
            if type_name := TYPES_IN_MIX.get(write):
                key = f"{self._load.prefix}{type_name}/{self._chance.randrange(self._load.keys)}"
                command = draw_command(self._chance, type_name, self._new_value())
                self._on_collection(key, WHOLE_READS[type_name] if kind == "get" else command)
            else:
                getattr(self, f"_{kind}")(draw_key(self._chance, self._load, write))

    def read_collections(self, collections: Iterable[tuple[str, str]]) -> None:
        """Read these collections completely. Each is a key and the name of its type."""
        for key, type_name in collections:
            with suppress(RequestError):
                self._on_collection(key, WHOLE_READS[type_name])

    def _on_collection(self, key: str, words: tuple[str, ...]) -> None:
        op = "collection" if COMMANDS[words[0]].writes else "collection_read"
        command = (words[0], key, *words[1:])
        args = Arguments(command=words)
        self._record(op, key, args, lambda: Result(reply=_decoded(self._send(command))))

    def _get(self, key: str) -> Result:
        return self._record("get", key, Arguments(), lambda: _found(self._send(("GET", key))))

    def _set(self, key: str, ttl_ms: int | None = None) -> None:
        value = self._new_value()
        command = ("SET", key, value, "GET", *(("PX", ttl_ms) if ttl_ms else ()))

        def call() -> Result:
            before = self._send(command)
            return Result(prev=None if before is None else text(before))

        self._record("set", key, Arguments(value=value, ttl_ms=ttl_ms), call)

    def _ttl(self, key: str) -> None:
        self._set(key, self._chance.choice(TTLS_MS))

    def _cas(self, key: str) -> None:
        self._send(("UNWATCH",), ("WATCH", key))
        before = self._get(key).value
        value = self._new_value()

        def call() -> Result:
            if before is None:
                if self._send(("UNWATCH",), ("SET", key, value, "NX")) is None:
                    raise _Aborted("the key exists")
            elif self._send(("MULTI",), ("SET", key, value), ("EXEC",)) is None:
                raise _Aborted("the key has changed")
            return Result()

        condition: dict[str, Any] = {"if_mod_rev": 0} if before is None else {"if_value": before}
        self._record("set", key, Arguments(value=value, **condition), call)

    def _incr(self, key: str) -> None:
        plain = ("INCR", key)
        script = ("EVAL", _INCR_SCRIPT, 1, key)
        command = self._chance.choice([plain, script]) if self._has_lua else plain
        self._record("incr", key, Arguments(), lambda: Result(value=str(self._send(command))))

    def _delete(self, key: str) -> None:
        command = ("DEL", key)
        self._record("delete", key, Arguments(), lambda: Result(deleted=bool(self._send(command))))

    def _expire(self, key: str) -> None:
        ttl_ms = self._chance.choice(TTLS_MS)
        command = ("PEXPIRE", key, ttl_ms)
        args = Arguments(ttl_ms=ttl_ms)
        self._record("expire", key, args, lambda: Result(found=bool(self._send(command))))

    def _txn(self, key: str) -> None:
        """Read one key and write another."""
        other = draw_key(self._chance, self._load, "txn")
        value = self._new_value()
        parts = (
            Part(op="get", key=PREFIX + key),
            Part(op="set", key=PREFIX + other, args=Arguments(value=value)),
        )

        def call() -> Result:
            read, _ = self._send(("MULTI",), ("GET", key), ("SET", other, value), ("EXEC",))
            return Result(succeeded=True, results=(_found(read), Result()))

        self._record("txn", "", Arguments(then=parts), call)

    def _record(self, op: str, key: str, args: Arguments, call: Callable[[], Result]) -> Result:
        native = key and PREFIX + key
        return self._recorder.record(self._name, op, native, args, call)


def _decoded(reply: Any) -> Any:
    if isinstance(reply, list):
        return list(map(_decoded, reply))
    return reply.decode(errors="replace") if isinstance(reply, bytes) else reply


def _found(value: bytes | None) -> Result:
    return Result(found=False) if value is None else Result(found=True, value=text(value))
