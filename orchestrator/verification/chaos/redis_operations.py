"""Does random operations through the Redis gateway, and records them.

The history has the keys as native clients see them, so that these can read them at the end. The
client repeats nothing: each operation is one command, or one transaction.
"""

import random
import socket
from collections.abc import Callable
from contextlib import suppress
from io import BufferedRWPair
from typing import Any, Final

from raftcache.errors import DefiniteError, OutcomeUnknown, RequestError, Unreachable

from ..checker.history import Arguments, Part, Result, text
from .operations import TTLS_MS, draw_key, draw_kind, unique_values
from .recording import HistoryRecorder
from .scenario import Load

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


class RedisConnection:
    """Sends commands in RESP2, and connects again after an error."""

    def __init__(self, address: str, timeout: float) -> None:
        host, _, port = address.rpartition(":")
        self._address = (host, int(port))
        self._timeout = timeout
        self._file: BufferedRWPair | None = None

    def send(self, *commands: tuple[str | int, ...]) -> Any:
        """Send commands together; return the reply to the last one."""
        try:
            file = self._file = self._file or self._connect()
        except OSError as error:
            raise Unreachable(str(error)) from error
        try:
            for command in commands:
                words = [str(word).encode() for word in command]
                file.write(b"*%d\r\n" % len(words))
                file.writelines(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
            file.flush()
            return [_read(file) for _ in commands][-1]
        except OSError as error:
            self.close()
            raise OutcomeUnknown(str(error)) from error
        except RequestError:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):
                file.close()

    def _connect(self) -> BufferedRWPair:
        with socket.create_connection(self._address, self._timeout) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return connection.makefile("rwb")


def _read(file: BufferedRWPair) -> Any:
    line = file.readline()
    kind = line[:1]
    rest = line[1:-2]
    if not line.endswith(b"\r\n"):
        raise OutcomeUnknown("the gateway has closed the connection")
    if kind == b"-":
        # The checker also verifies the claim of this code: that nothing was applied.
        is_definite = rest.startswith(b"UNAVAILABLE")
        raise (Unreachable if is_definite else OutcomeUnknown)(rest.decode(errors="replace"))
    if kind == b"+":
        return rest
    number = int(rest)
    if kind == b":":
        return number
    if number < 0:
        return None
    return file.read(number + 2)[:-2] if kind == b"$" else [_read(file) for _ in range(number)]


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
        self._new_value = unique_values(self._name, chance, load).__next__

    def perform(self) -> None:
        """Do the next operation."""
        kind, write = draw_kind(self._chance, self._load)
        key = draw_key(self._chance, self._load, write)
        with suppress(RequestError):
            getattr(self, f"_{kind}")(key)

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
        command = self._chance.choice([("INCR", key), ("EVAL", _INCR_SCRIPT, 1, key)])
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


def _found(value: bytes | None) -> Result:
    return Result(found=False) if value is None else Result(found=True, value=text(value))
