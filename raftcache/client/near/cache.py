""":class:`NearCache` and :class:`AsyncNearCache`. They differ only in how they call the client."""

# ruff: noqa: ASYNC109 - the nodes get the timeout, too
# ruff: noqa: SLF001 - a part of the client

import math
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Generic, Self, TypeVar, overload

from raftcache.client.blocking_client import Client
from raftcache.client.client_base import ClientBase, check_client
from raftcache.client.commands import AsyncWriteCommands, WriteCommands
from raftcache.client.forks import RenewedAfterFork, process_lock
from raftcache.client.requests import maps
from raftcache.client.requests.durations import parse_positive
from raftcache.client.requests.steps import Steps
from raftcache.client.requests.value_codecs import BYTES, Codec, Seconds, Text, V, as_bytes
from raftcache.client.requests.wire_format import decoded, value_of
from raftcache.client.resources import Closeable

from . import reads
from .background import Background
from .memory import Entry, Memory, NearCacheStats

if TYPE_CHECKING:
    from raftcache.client.async_client import AsyncClient  # noqa: F401 - the base class names it in quotes

C = TypeVar("C", bound=ClientBase[Any])
D = TypeVar("D")

MAX_AGE_S: Final = 0.25
MAX_ENTRIES: Final = 10_000
MAX_BYTES: Final = 32 * 1024 * 1024


class NearCacheBase(Closeable, RenewedAfterFork, Generic[C, V]):
    """What the near caches of both clients have in common."""

    def __init__(
        self,
        client: C,
        prefix: Text,
        *,
        max_age: Seconds = MAX_AGE_S,
        max_entries: int = MAX_ENTRIES,
        max_bytes: int = MAX_BYTES,
    ) -> None:
        is_async = hasattr(self, "__aenter__")
        other = "NearCache" if is_async else "AsyncNearCache"
        check_client(client, type(self).__name__, other, is_async=is_async)
        max_age = parse_positive(max_age, "max_age")
        _check_limits(max_age, max_entries=max_entries, max_bytes=max_bytes)
        super().__init__()
        self.client = client
        self._root = client._root
        self._namespace: bytes = client._prefix
        """The memory and the private methods have whole keys, which begin with this."""
        self._codec: Codec[Any] = client._requests.codec
        self.prefix = as_bytes(prefix)
        self._limits = max_age, max_entries, max_bytes
        self._is_closed = False
        self._after_fork()

    def _after_fork(self) -> None:
        self._memory = Memory(self._namespace + self.prefix, *self._limits)
        self._background: Background | None = None

    def __repr__(self) -> str:
        """Return the prefix."""
        return f"<{type(self).__name__} of {self.prefix!r}{': closed' * self._is_closed}>"

    def _advice(self) -> str:
        return "create a client and a near cache there"

    def stats(self) -> NearCacheStats:
        """Return the statistics of this process."""
        self._notice_fork()
        return self._memory.stats()

    def close(self) -> None:
        """End the watch and free the memory. The client stays open."""
        self._notice_fork()
        self._is_closed = True
        if self._background is not None:
            self._background.remove(self._memory)

    def _check(self, key: bytes | None = None) -> Memory:
        """Return the memory of this process, if the near cache is open and covers the key."""
        self._notice_fork()
        if self._is_closed:
            raise ValueError(f"this {type(self).__name__} is closed")
        if key is not None and not key.startswith(self._memory.prefix):
            key = key.removeprefix(self._namespace)
            raise ValueError(
                f"the key {key!r} does not begin with {self.prefix!r}, the prefix of this"
                " near cache: pass the whole key, and use the client for other keys"
            )
        return self._memory

    def _covers(self, client: object, prefix: bytes) -> bool:
        return self._root is client and prefix.startswith(self._memory.prefix)

    def _key_of(self, method: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes | None:
        """Return the key that a call of ``method`` writes, including the namespace prefix.

        Return None if the method can write several keys.
        """
        key = args[0] if args else kwargs.get("key")
        if key is None or method.__code__.co_varnames[1] != "key":
            return None
        return self._namespace + as_bytes(key)

    def _look_up(self, key: bytes) -> Entry | None:
        """Return the entry of a key if it may be read."""
        memory = self._check(key)
        background = self._background
        if background is None or background.is_closed:
            return None
        return memory.look_up(key, background.wake)

    def _ask(self, key: bytes, seconds: Seconds | None) -> Steps[maps.Result]:
        """Read a key from the cluster, and return the reply."""
        deadline = self.client._deadline_ms(seconds) / 1_000
        memory = self._check(key)
        memory.count_miss()
        results = yield from reads.read({memory: [key]}, deadline, self._root._round_trip)
        self._keep_current(memory)
        return results[0]

    def _recall(self, key: bytes, ttl_min: float) -> bytes | None:
        """Return the stored bytes of a key from memory, if it lives longer than ``ttl_min``."""
        entry = self._memory.hit(key) or self._look_up(key)
        if entry is None or entry.expires - self._memory.clock() <= ttl_min:
            return None
        return entry.value

    def _load(self, timeout: Seconds | None) -> Steps[None]:
        memory = self._check()
        yield from reads.load(memory, self.client._seconds(timeout), self._root._round_trip)
        self._keep_current(memory)

    def _keep_current(self, memory: Memory) -> None:
        """Start or resume the background threads that keep ``memory`` up to date.

        Closing the client stops these threads, so a client that was reopened gets new threads.
        """
        client = self._root
        with process_lock():
            previous = self._background
            background: Background = previous or client._near_background
            if previous is None or previous.is_closed:
                if client._near_background is None or client._near_background.is_closed:
                    client._near_background = Background(client._routing)
                    client._watches.add(client._near_background)
                background = client._near_background
                background.add(memory)
                self._background = background
                weakref.finalize(self, background.remove, memory, wait=False).atexit = False
        if background is not previous:
            background.wake()
        memory.wake(background.wake)
        if self._is_closed or client._is_closing:  # another thread may have missed this one
            background.remove(memory)

    @contextmanager
    def _writing(self, key: bytes | None) -> Iterator[None]:
        """Wrap a write, and invalidate the cached ``key`` afterwards, even if the write fails.

        If ``key`` is None, the next read of any key goes to the cluster.
        """
        memory = self._check(key)
        try:
            yield
        finally:
            if key is None:
                memory.doubt()
            else:
                memory.drop(key)


def _check_limits(max_age: float, **sizes: int) -> None:
    if max_age == math.inf:
        raise ValueError("max_age is inf: it must be finite")
    for name, size in sizes.items():
        if not isinstance(size, int):
            raise TypeError(f"{name} is {size!r}: it must be an integer")
        if size < 1:
            raise ValueError(f"{name} is {size}: it must be at least 1")


class NearCache(NearCacheBase[Client[V], V], WriteCommands[V]):
    """Answers repeated reads of the keys with a prefix from the memory of this process.

    A value is never more than ``max_age`` out of date, reads never go back in time, and writes
    through the near cache are seen at once. When the near cache can't prove that a value is
    current, it asks the cluster. Threads can share it, and after a fork it also works in the child.

    Args:
        client: The client, whose codec and timeout apply. Closing it ends the watch.
        prefix: The prefix of the cached keys. Methods take keys including this prefix.
        max_age: How many seconds a value may be out of date.
        max_entries: How many keys are kept, including keys that are known to be missing.
        max_bytes: How much memory the entries may take.
    """

    @overload
    def get(self, key: Text, *, timeout: Seconds | None = None) -> V | None: ...
    @overload
    def get(self, key: Text, default: D, *, timeout: Seconds | None = None) -> V | D: ...
    def get(self, key: Text, default: object = None, *, timeout: Seconds | None = None) -> object:
        """Return the value of a key, or ``default`` if the key does not exist.

        Each call decodes the value, so callers never share a mutable object.

        Raises:
            RequestError: The cluster had to be asked, and did not answer.
        """
        if type(key) is not bytes:
            key = key.encode() if type(key) is str else as_bytes(key)
        if self._namespace:
            key = self._namespace + key
        entry = self._memory.hit(key) or self._look_up(key)
        if entry is None:
            return value_of(key, self._root._run(self._ask(key, timeout)), self._codec, default)
        value = entry.value
        if value is None:
            return default
        return value if self._codec is BYTES else decoded(self._codec, key, value)

    def load(self, *, timeout: Seconds | None = None) -> None:
        """Read all keys of the prefix, as many as fit. ``timeout`` applies to each request."""
        self._root._run(self._load(timeout))


class AsyncNearCache(NearCacheBase["AsyncClient[V]", V], AsyncWriteCommands[V]):
    """A :class:`NearCache` of an :class:`AsyncClient`. Its reads and writes are coroutines."""

    @overload
    async def get(self, key: Text, *, timeout: Seconds | None = None) -> V | None: ...
    @overload
    async def get(self, key: Text, default: D, *, timeout: Seconds | None = None) -> V | D: ...
    async def get(
        self, key: Text, default: object = None, *, timeout: Seconds | None = None
    ) -> object:
        """Return the value of a key, or ``default`` if the key does not exist."""
        if type(key) is not bytes:
            key = key.encode() if type(key) is str else as_bytes(key)
        if self._namespace:
            key = self._namespace + key
        entry = self._memory.hit(key) or self._look_up(key)
        if entry is None:
            return value_of(
                key, await self._root._run(self._ask(key, timeout)), self._codec, default
            )
        value = entry.value
        if value is None:
            return default
        return value if self._codec is BYTES else decoded(self._codec, key, value)

    async def load(self, *, timeout: Seconds | None = None) -> None:
        """Read all keys of the prefix, as many as fit. ``timeout`` applies to each request."""
        await self._root._run(self._load(timeout))

    async def __aenter__(self) -> Self:
        """Return the near cache itself."""
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the near cache."""
        self.close()


def _forward(method: Callable[..., Any]) -> None:
    """Override a write method in both near cache classes.

    The new method calls the client's method of the same name, and invalidates what it has written.
    """
    name = method.__name__

    @wraps(method)
    def write(self: NearCache[Any], /, *args: Any, **kwargs: Any) -> Any:
        with self._writing(self._key_of(method, args, kwargs)):
            return getattr(self.client, name)(*args, **kwargs)

    @wraps(method)
    async def async_write(self: AsyncNearCache[Any], /, *args: Any, **kwargs: Any) -> Any:
        with self._writing(self._key_of(method, args, kwargs)):
            return await getattr(self.client, name)(*args, **kwargs)

    setattr(NearCache, name, write)
    setattr(AsyncNearCache, name, async_write)


for _name, _method in vars(WriteCommands).items():
    if not _name.startswith("_"):
        _forward(_method)
