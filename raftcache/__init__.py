"""Raft Cache: a strongly consistent, replicated, in-memory key-value cache.

    from raftcache import Client, AsyncClient

All other names of the client are in :mod:`raftcache.client`.
"""

from typing import TYPE_CHECKING

from .version import __version__ as __version__

if TYPE_CHECKING:
    from .client import AsyncClient, Client

__all__ = ["AsyncClient", "Client"]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> object:
        """Import the client on first use, because nodes do not need it."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module  # noqa: PLC0415 - see above

        try:
            client = import_module(".client", __name__)
        except AttributeError as error:  # `from raftcache import Client` would hide its cause
            raise ImportError(f"raftcache.client can't be imported: {error}") from error
        return getattr(client, name)
