"""The keys under which ``@cached`` stores results."""

from collections.abc import Callable
from typing import Any

from raftcache.client import Client
from raftcache.client.recipes.caching import Caching

CLIENT = Client("tcp://127.0.0.1:1")


def anything(*args: Any, **kwargs: Any) -> str:
    return repr((args, kwargs))


def key(function: Callable[..., Any], *args: Any, **kwargs: Any) -> bytes:
    return caching(function).key_of(args, kwargs)


def caching(function: Callable[..., Any], **options: Any) -> Caching:
    return Caching(
        CLIENT,
        function,
        **{"ttl": 60, "stale": 0, "wait": 30, "patience": 9, "key": None, **options},
    )
