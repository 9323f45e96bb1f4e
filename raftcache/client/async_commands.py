"""The commands of the asyncio client; :mod:`.async_client` sends them."""

from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial, wraps
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from .commands import Commands
from .pipeline import AsyncPipeline
from .requests.records import Item, Page
from .requests.specs import RequestBuilder, RequestSpec
from .requests.steps import Steps
from .requests.values import Text, V

P = ParamSpec("P")
T = TypeVar("T")


def _coroutine(
    method: Callable[Concatenate[Commands[V], P], T],
) -> Callable[Concatenate["AsyncCommands[V]", P], Coroutine[Any, Any, T]]:
    """Return a method of :class:`Commands` as a coroutine function.

    The method returns the result of ``_perform`` or ``_run``, which is awaitable here.
    """

    @wraps(method)
    async def command(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        pending: Any = method(self, *args, **kwargs)
        result: T = await pending
        return result

    command.__qualname__ = f"AsyncClient.{method.__name__}"
    return command


class AsyncCommands(Generic[V]):
    """The commands of :class:`Commands` as coroutines."""

    _requests: RequestBuilder[V]

    get = _coroutine(Commands.get)
    get_record = _coroutine(Commands.get_record)
    set = _coroutine(Commands.set)
    write = _coroutine(Commands.write)
    cas = _coroutine(Commands.cas)
    delete = _coroutine(Commands.delete)
    delete_range = _coroutine(Commands.delete_range)
    incr = _coroutine(Commands.incr)
    expire = _coroutine(Commands.expire)
    batch = _coroutine(Commands.batch)
    txn = _coroutine(Commands.txn)
    range = _coroutine(Commands.range)
    count = _coroutine(Commands.count)
    ping = _coroutine(Commands.ping)
    status = _coroutine(Commands.status)
    hash = _coroutine(Commands.hash)
    members = _coroutine(Commands.members)
    _write = Commands._write  # noqa: SLF001 - the same method

    def pipeline(self, *, timeout: float | None = None) -> AsyncPipeline[V]:
        """Return a pipeline: it collects commands in an ``async with`` block and then sends them.

        ``timeout`` applies to each batch that the pipeline sends: up to 1,000 commands or 1 MiB.
        """
        return AsyncPipeline(self._requests.codec, partial(self.batch, timeout=timeout))

    def items(
        self, prefix: Text = b"", *, snapshot: bool = True, timeout: float | None = None
    ) -> AsyncIterator[Item[V]]:
        """Yield the keys with ``prefix`` and their values, sorted by key, from one snapshot.

        That raises :class:`Compacted` if others write more than the history holds meanwhile. With
        ``snapshot=False`` each page shows the present instead, so the iteration always finishes.
        A key that exists all the time is then yielded once; others are yielded at most once.

        ``timeout`` applies to each page that is read. This raises the same errors as :meth:`range`.
        """
        return self._walk(prefix, keys_only=False, snapshot=snapshot, timeout=timeout)

    def keys(
        self, prefix: Text = b"", *, snapshot: bool = True, timeout: float | None = None
    ) -> AsyncIterator[bytes]:
        """Yield the keys with ``prefix``, sorted. The arguments are those of :meth:`items`."""
        return (
            item.key
            async for item in self._walk(prefix, keys_only=True, snapshot=snapshot, timeout=timeout)
        )

    async def _walk(
        self, prefix: Text, *, keys_only: bool, snapshot: bool, timeout: float | None
    ) -> AsyncIterator[Item[V]]:
        spec: RequestSpec[Page[V]] | None = self._requests.page(prefix, keys_only=keys_only)
        while spec is not None:
            page = await self._perform(spec, timeout)
            for item in page.items:
                yield item
            spec = self._requests.next_page(prefix, page, keys_only=keys_only, snapshot=snapshot)

    async def _perform(self, spec: RequestSpec[T], timeout: float | None) -> T:
        raise NotImplementedError

    async def _run(self, steps: Steps[T], timeout: float | None = None) -> T:
        raise NotImplementedError
