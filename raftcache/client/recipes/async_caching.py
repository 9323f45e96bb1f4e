"""``@async_cached``: the decorator of :mod:`.caching` for coroutine functions."""

import functools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, ParamSpec, TypeAlias, TypeVar

from ..async_client import AsyncClient
from ..client_base import check_client
from ..near.cache import AsyncNearCache
from ..requests.values import Seconds
from .caching import PATIENCE_S, WAIT_S, CachedFunction, Caching, Claim, with_invalidation

P = ParamSpec("P")
R = TypeVar("R")

AsyncCachedFunction: TypeAlias = CachedFunction[
    P, Coroutine[Any, Any, R], Coroutine[Any, Any, None]
]


def async_cached(
    client: AsyncClient[Any],
    *,
    ttl: Seconds,
    stale: Seconds = 0.0,
    wait: Seconds = WAIT_S,
    patience: Seconds = PATIENCE_S,
    key: Callable[..., str] | None = None,
    near: bool | AsyncNearCache[Any] = False,
    wait_for_write: bool = True,
) -> Callable[[Callable[P, Awaitable[R]]], AsyncCachedFunction[P, R]]:
    """Return a decorator that stores a coroutine function's results in the cluster.

    Arguments and behaviour are the same as those of :func:`.caching.cached`.
    """
    check_client(client, "async_cached", "cached", is_async=True)

    def decorate(function: Callable[P, Awaitable[R]]) -> AsyncCachedFunction[P, R]:
        caching = Caching(
            client, function, ttl=ttl, stale=stale, wait=wait, patience=patience, key=key, near=near
        )
        caching.waits_for_write = wait_for_write

        @functools.wraps(function)
        async def call(*args: P.args, **kwargs: P.kwargs) -> R:
            run = client._root._run  # noqa: SLF001 - for recipes
            name = caching.key_of(args, kwargs)
            claims: list[Claim] = []
            try:
                found = await run(caching.look_up(name, claims))
                value = found.value
                if value is None:
                    try:
                        value = caching.encode(await function(*args, **kwargs))
                    except BaseException as error:
                        await run(caching.end(found, has_finished=isinstance(error, Exception)))
                        claims.clear()
                        raise
                    await run(caching.end(found, name, value))
            except BaseException:
                caching.abandon(claims)
                raise
            result: R = caching.decode(value)  # the first caller gets the same type as the others
            return result

        async def invalidate(*args: P.args, **kwargs: P.kwargs) -> None:
            name = caching.key_of(args, kwargs)
            await client._root._run(caching.invalidate(name))  # noqa: SLF001 - for recipes

        return with_invalidation(call, invalidate)

    return decorate
