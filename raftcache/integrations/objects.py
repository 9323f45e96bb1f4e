"""Stores Python objects under a prefix of a cluster, for the backends of web frameworks."""

import hashlib
import pickle
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, Protocol

from raftcache.client import Client, Compare, Conflict, Incr
from raftcache.client.requests.durations import TTL_S_MAX
from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.errors import REFUSALS, OutOfRange, WrongType
from raftcache.limits import SHORT_KEY_BYTES_MAX

from . import bulk
from .connection import Connection, log, shared_connection

MISSING: Final = object()
"""Stands for the value of a key that does not exist, because None can be stored."""
_TTL_S_MIN: Final = 0.001
_INTEGERS: Final = range(-(2**63), 2**63)
"""The integers that the cluster can add."""
_HEAD_BYTES: Final = SHORT_KEY_BYTES_MAX - 65
"""How much of a long key is kept. The byte 0xff, which no text has, and its SHA-256 follow."""
_LOGGED_CHARACTERS: Final = 48
"""How much of a key is logged. The key of a login ends with its secret."""
_NOT_CONVERTIBLE: Final = "the serializer can't convert it"


class Serializer(Protocol):
    """Converts objects to bytes and back."""

    def dumps(self, value: Any, /) -> bytes | str | int | None:
        """Serialize an object. Return None if it cannot be serialized.

        A result of type ``str`` or ``int`` is stored as UTF-8 text, so ``loads`` always gets bytes.
        """

    def loads(self, data: bytes, /) -> Any:
        """Deserialize stored bytes. If this raises an exception, the read is a cache miss."""


class _Pickle:
    """Pickles objects. Integers become decimal numbers, so that the cluster can add to them."""

    def dumps(self, value: Any) -> bytes | int:
        return value if _is_integer(value) else pickle.dumps(value, pickle.HIGHEST_PROTOCOL)

    def loads(self, data: bytes) -> Any:
        if not data.startswith(pickle.PROTO):  # A failed conversion takes longer than unpickling.
            try:
                return int(data)
            except ValueError:
                pass
        return pickle.loads(data)  # noqa: S301 - frameworks cache any object; see the package


PICKLE: Final = _Pickle()


def seconds_of(timeout: Any) -> float | None:
    """Return the nearest time to live that the cluster accepts; 0 for a timeout of 0 or less."""
    if timeout is None:
        return None
    if isinstance(timeout, timedelta):
        timeout = timeout.total_seconds()
    elif not isinstance(timeout, int):
        timeout = float(timeout)
    return 0 if timeout <= 0 else float(min(max(timeout, _TTL_S_MIN), TTL_S_MAX))


def log_refusal(key: object, reason: object) -> None:
    """Log that a value was not stored."""
    log.warning("the value of '%.*s' was not stored: %s", _LOGGED_CHARACTERS, key, reason)


class ObjectCache:
    """Python objects under a prefix.

    Times to live are results of :func:`seconds_of`. None: without an end; 0: expired at once.
    """

    def __init__(
        self, endpoints: Connection | str | Sequence[str], prefix: str | Callable[[], str]
    ) -> None:
        connection = (
            endpoints if isinstance(endpoints, Connection) else shared_connection(endpoints, {})
        )
        self.serializer: Serializer = PICKLE
        self.waits = True
        self.read_failures = 0
        """How often the serializer could not read a value."""
        self._run = connection.run
        self._await_writes = connection.await_writes
        self._prefix = prefix

    def _name(self, key: object) -> bytes:
        """Return the key in the cluster."""
        prefix = self._prefix() if callable(self._prefix) else self._prefix
        name = f"{prefix}{key}".encode(errors="surrogatepass")
        if len(name) <= SHORT_KEY_BYTES_MAX:
            return name
        return name[:_HEAD_BYTES] + b"\xff" + hashlib.sha256(name).hexdigest().encode()

    def _dumps(self, value: Any) -> bytes | None:
        data = self.serializer.dumps(value)
        return str(data).encode() if isinstance(data, int | str) else data

    def _loads(self, key: str, data: bytes | None) -> Any:
        if data is None:
            return MISSING
        try:
            return self.serializer.loads(data)
        except Exception as error:  # noqa: BLE001 - for example, its class no longer exists
            raise_if_interruption(error)
            self.read_failures += 1
            log.warning("the value of '%.*s' can't be read: %r", _LOGGED_CHARACTERS, key, error)
            return MISSING

    def get(self, key: str) -> Any:
        """Return an object, or :data:`MISSING`."""
        data = self._run(lambda client: client.get(self._name(key)), None, access="read")
        return self._loads(key, data)

    def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Return the objects that exist."""
        names = {key: self._name(key) for key in keys}
        stored: dict[bytes, bytes] = self._run(
            lambda client: client.get_many(names.values()), {}, access="read"
        )
        return {
            key: value
            for key, name in names.items()
            if (value := self._loads(key, stored.get(name))) is not MISSING
        }

    def set_many(self, values: Mapping[str, Any], ttl: float | None) -> set[str]:
        """Store objects; return the keys whose objects can't be stored, and delete these keys."""
        if ttl == 0:
            return set() if self.delete_many(values) else set(values)
        keys = {self._name(key): key for key in values}
        try:
            dumped = {name: self._dumps(values[key]) for name, key in keys.items()}
        except Exception as error:
            raise_if_interruption(error)
            self.delete_many(values)
            raise

        def write(client: Client[bytes]) -> set[str]:
            valid = {name: data for name, data in dumped.items() if data is not None}
            errors: dict[bytes, object] = dict.fromkeys(dumped.keys() - valid, _NOT_CONVERTIBLE)
            if self.waits:
                errors |= bulk.store(client, valid, ttl)
            else:
                self._await_writes(bulk.queue(client, valid, ttl))
            for name, error in errors.items():
                log_refusal(keys[name], error)
            bulk.delete(client, errors)
            return {keys[name] for name in errors}

        return self._run(write, set(values), keys)

    def set(self, key: str, value: Any, ttl: float | None) -> bool:
        """Store an object; return False and delete the key if it can't be stored."""
        return not self.set_many({key: value}, ttl)

    def add(self, key: str, value: Any, ttl: float | None) -> bool:
        """Store an object unless the key exists; return whether the object was stored."""
        name = self._name(key)
        if ttl == 0:
            return self._run(lambda client: client.get(name) is None, False, access="read")
        return self._run(
            lambda client: self._replace(client, name, value, ttl, 0), False, access="write once"
        )

    def _replace(
        self, client: Client[bytes], name: bytes, value: Any, ttl: float | None, mod_rev: int
    ) -> bool:
        """Store an object if the key has this revision; return whether it had."""
        data = self._dumps(value)
        if data is None:
            raise TypeError(f"the serializer can't convert a {type(value).__name__}")
        try:
            client.set(name, data, ttl=ttl, if_mod_rev=mod_rev)
        except Conflict:
            return False
        return True

    def touch(self, key: str, ttl: float | None) -> bool:
        """Set the time to live; return whether the object exists."""
        if ttl == 0:
            return self.delete(key)
        return self._run(lambda client: client.expire(self._name(key), ttl), False)

    def incr(self, key: str, by: Any, *, create: bool = False, ttl: float | None = None) -> Any:
        """Add to a number, atomically; return the sum, or None if there is no number.

        With ``create``, a missing number counts as 0, and gets the time to live ``ttl``.

        Raises:
            TypeError: The object is not a number.
        """
        name = self._name(key)

        def increment(client: Client[bytes]) -> Any:
            while (total := self._incr(client, key, by)) is None and create:
                if ttl == 0 or self._replace(client, name, by, ttl, 0):
                    return by
            return total

        return self._run(increment, None, access="write once")

    def _incr(self, client: Client[bytes], key: str, by: Any) -> Any:
        name = self._name(key)
        if self.serializer is PICKLE and _is_integer(by):
            with suppress(WrongType, OutOfRange):
                result = client.txn([Compare(name, "exists", "=", to=True)], [Incr(name, by)])
                return result.results[0] if result.succeeded else None
        while (record := client.get_record(name)) is not None:
            try:
                total = self._loads(key, record.value) + by
            except TypeError as error:
                raise TypeError(f"can't add {by!r} to the value of '{key}': {error}") from error
            ttl = None if record.ttl is None else max(record.ttl, _TTL_S_MIN)
            if self._replace(client, name, total, ttl, record.mod_rev):
                return total
        return None

    def has(self, key: str) -> bool:
        """Return whether there is an object."""
        return self._run(
            lambda client: client.get(self._name(key)) is not None, False, access="read"
        )

    def delete(self, key: str) -> bool:
        """Delete an object; return whether the key existed."""
        name = self._name(key)
        return self._run(lambda client: client.delete(name), False, [name])

    def delete_unreadable(self, key: str) -> None:
        """Delete a value that can't be read, unless somebody changes it meanwhile."""
        name = self._name(key)
        record = self._run(lambda client: client.get_record(name), None, access="read")
        if record is not None and self._loads(key, record.value) is MISSING:
            with suppress(Conflict, *REFUSALS):
                self._run(lambda client: client.delete(name, if_mod_rev=record.mod_rev), False)

    def delete_many(self, keys: Iterable[str]) -> bool:
        """Delete several objects; return False if an outage prevented it."""
        names = list(map(self._name, keys))
        return self._run(lambda client: bulk.delete(client, names), MISSING, names) is None

    def clear(self, start: str = "") -> bool:
        """Delete the objects whose keys start so; return False if an outage prevented it."""
        head = self._name(start)[:_HEAD_BYTES]
        return self._run(lambda client: bulk.delete_prefix(client, head), MISSING, (), head) is None


def _is_integer(value: object) -> bool:
    return type(value) is int and value in _INTEGERS
