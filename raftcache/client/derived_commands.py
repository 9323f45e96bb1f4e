"""The methods of both clients that are built from those of :mod:`.commands`."""

# ruff: noqa: ASYNC109 - the nodes get the timeout, too

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast

from .commands import AsyncCommands, Commands, as_coroutine
from .requests import many_keys, single_keys
from .requests.clearing import Clearing
from .requests.codec import mod_rev_of
from .requests.records import Fence, Set
from .requests.specs import parse_timeout
from .requests.steps import Steps
from .requests.values import Seconds, Text, V

K = TypeVar("K", bound=Text)
P = ParamSpec("P")
T = TypeVar("T")


class DerivedCommands(Commands[V]):
    """Methods that combine requests or conditions."""

    _timeout: float
    _prefix: bytes
    _flush: Callable[..., Steps[None]]

    def exists(self, key: Text, *, timeout: Seconds | None = None) -> bool:
        """Return whether a key exists. That does not restart a sliding TTL."""
        return self._run(single_keys.exists(key), timeout)

    def ttl(self, key: Text, *, timeout: Seconds | None = None) -> float | None:
        """Return the seconds until a key expires. That does not restart a sliding TTL.

        The result is ``math.inf`` if the key does not expire, and None if it does not exist.
        """
        return self._run(single_keys.ttl(key), timeout)

    def add(
        self,
        key: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        sliding: bool = False,
        bind: bool = False,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Write a key unless it exists; return whether it was written. Options: see :meth:`set`."""
        operation = Set(key, value, 0, None, ttl, sliding, bind, fence)
        return self._run(single_keys.add(self._requests.write(operation, mod_rev_of)), timeout)

    def get_or_set(
        self,
        key: Text,
        default: V | Text | Callable[[], V | Text],
        *,
        ttl: Seconds | None = None,
        timeout: Seconds | None = None,
    ) -> V:
        """Return the value of a key. If there is none, write ``default`` and return that.

        If ``default`` is a function, it is called only then, and its result is written. With an
        ``AsyncClient``, it may be a coroutine function. Several callers may call their functions at
        the same time; all of them get the value that was written first. ``timeout`` applies to each
        request.
        """
        write = Set(key, default, ttl=ttl)
        return self._run(single_keys.get_or_set(self._requests, write, self._seconds(timeout)))

    def update(
        self,
        key: Text,
        function: Callable[[Any], V | Text],
        default: object = None,
        *,
        ttl: Seconds | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> V:
        """Replace the value of a key by ``function(value)`` atomically; return the new value.

        If the key does not exist, the function gets ``default``. If another client changes the key
        meanwhile, the function is called again, so it should have no side effects. With an
        ``AsyncClient``, it may be a coroutine function. Without ``ttl``, the key keeps its TTL.

        Raises:
            Conflict: Every attempt within ``timeout`` met a change. Nothing was written.
        """
        write, seconds = Set(key, default, ttl=ttl, fence=fence), self._seconds(timeout)
        return self._run(single_keys.update(self._requests, write, function, seconds))

    def get_many(self, keys: Iterable[K], *, timeout: Seconds | None = None) -> dict[K, V]:
        """Return the values of any number of keys, as a dict without the keys that do not exist.

        Up to 1,000 keys whose values fit in one reply are read atomically. More are read with
        several requests, and ``timeout`` applies to each.
        """
        return self._run(many_keys.get(self._requests, keys, self._seconds(timeout)))

    def set_many(
        self,
        values: Mapping[K, V | Text] | Iterable[tuple[K, V | Text]],
        *,
        ttl: Seconds | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> None:
        """Write any number of keys, from a dict or from pairs of key and value.

        Up to 1,000 keys with up to 1 MiB are written atomically, if ``limits.request`` allows that.
        More are written in order, in several such transactions, and ``timeout`` applies to each.

        Raises:
            DefiniteError: No key was written.
            IndefiniteError: Some keys may have been written. The call can be repeated.
        """
        seconds = self._seconds(timeout)
        return self._run(many_keys.store(self._requests, values, ttl, fence, seconds))

    def delete_many(
        self, keys: Iterable[Text], *, fence: Fence | None = None, timeout: Seconds | None = None
    ) -> int:
        """Delete any number of keys, and return how many of them existed.

        It is atomic within the limits of :meth:`set_many`, and raises the same errors.
        """
        return self._run(many_keys.delete(self._requests, keys, fence, self._seconds(timeout)))

    def clear(self, *, timeout: Seconds | None = None) -> int:
        """Delete all keys of this namespace, or of the cluster, and return their number.

        Bound and pinned keys stay, so locks and work queues are not affected. It is not atomic:
        there are as many requests as needed, ``timeout`` applies to each, and keys that are written
        meanwhile may stay.

        Raises:
            DefiniteError: No key was deleted.
            IndefiniteError: Some keys may have been deleted. The call can be repeated.
        """
        return self._run(Clearing(self._prefix, self._seconds(timeout)).run())

    def flush(self, *, timeout: Seconds | None = None) -> None:
        """Wait until each earlier write with ``wait=False`` is done or has failed."""
        return self._run(self._flush(timeout))

    def _seconds(self, timeout: Seconds | None) -> float:
        return self._timeout if timeout is None else parse_timeout(timeout)


def _coroutine(
    method: Callable[Concatenate[DerivedCommands[V], P], T],
) -> Callable[Concatenate["AsyncDerivedCommands[V]", P], Coroutine[Any, Any, T]]:
    return as_coroutine(cast("Callable[Concatenate[Commands[V], P], T]", method))


class AsyncDerivedCommands(AsyncCommands[V]):
    """The methods of :class:`DerivedCommands` as coroutines."""

    exists = _coroutine(DerivedCommands[V].exists)
    ttl = _coroutine(DerivedCommands[V].ttl)
    add = _coroutine(DerivedCommands[V].add)
    delete_many = _coroutine(DerivedCommands[V].delete_many)
    clear = _coroutine(DerivedCommands[V].clear)
    flush = _coroutine(DerivedCommands[V].flush)
    _seconds = DerivedCommands._seconds  # noqa: SLF001 - the same method

    if TYPE_CHECKING:  # These accept coroutine functions, or have a type variable of their own.

        async def get_or_set(
            self,
            key: Text,
            default: V | Text | Callable[[], V | Text | Awaitable[V | Text]],
            *,
            ttl: Seconds | None = None,
            timeout: Seconds | None = None,
        ) -> V:
            """Return the value of a key. If there is none, write ``default`` and return that."""

        async def update(
            self,
            key: Text,
            function: Callable[[Any], V | Text | Awaitable[V | Text]],
            default: object = None,
            *,
            ttl: Seconds | None = None,
            fence: Fence | None = None,
            timeout: Seconds | None = None,
        ) -> V:
            """Replace the value of a key by ``function(value)`` atomically; return the new one."""

        async def get_many(
            self, keys: Iterable[K], *, timeout: Seconds | None = None
        ) -> dict[K, V]:
            """Return the values of those keys that exist."""

        async def set_many(
            self,
            values: Mapping[K, V | Text] | Iterable[tuple[K, V | Text]],
            *,
            ttl: Seconds | None = None,
            fence: Fence | None = None,
            timeout: Seconds | None = None,
        ) -> None:
            """Write any number of keys."""

    else:
        get_or_set = _coroutine(DerivedCommands.get_or_set)
        update = _coroutine(DerivedCommands.update)
        get_many = _coroutine(DerivedCommands.get_many)
        set_many = _coroutine(DerivedCommands.set_many)
