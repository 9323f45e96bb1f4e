"""Raft Cache: a strongly consistent, replicated, in-memory key-value cache.

    from raftcache import Client, AsyncClient, RaftCacheError

This package exports both clients and their errors. All other names of the client are in
:mod:`raftcache.client`.
"""

from typing import TYPE_CHECKING

from .version import __version__ as __version__

if TYPE_CHECKING:
    from .client import AsyncClient, Client, NoLocalCluster
    from .client.recipes import LeaseLost
    from .errors import (
        BadRequest,
        Compacted,
        Conflict,
        DefiniteError,
        Fenced,
        Forbidden,
        IndefiniteError,
        InternalError,
        KeyFileError,
        NoLeader,
        NoSpace,
        NotLeader,
        OutcomeUnknown,
        OutOfRange,
        Overloaded,
        OverQuota,
        RaftCacheError,
        RequestError,
        ResultsFull,
        SessionExpired,
        StaleSeq,
        Timeout,
        TooLarge,
        Unauthorized,
        Undecodable,
        Unreachable,
        Unsupported,
        WindowFull,
        WrongType,
    )

__all__ = [
    "AsyncClient",
    "BadRequest",
    "Client",
    "Compacted",
    "Conflict",
    "DefiniteError",
    "Fenced",
    "Forbidden",
    "IndefiniteError",
    "InternalError",
    "KeyFileError",
    "LeaseLost",
    "NoLeader",
    "NoLocalCluster",
    "NoSpace",
    "NotLeader",
    "OutOfRange",
    "OutcomeUnknown",
    "OverQuota",
    "Overloaded",
    "RaftCacheError",
    "RequestError",
    "ResultsFull",
    "SessionExpired",
    "StaleSeq",
    "Timeout",
    "TooLarge",
    "Unauthorized",
    "Undecodable",
    "Unreachable",
    "Unsupported",
    "WindowFull",
    "WrongType",
]
_MODULES = {
    "AsyncClient": ".client",
    "Client": ".client",
    "LeaseLost": ".client.recipes",
    "NoLocalCluster": ".client",
}
"""The module of each name that is not in ``errors``."""


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> object:
        """Import a name on first use, because nodes do not need the client."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module  # noqa: PLC0415 - see above

        try:
            module = import_module(_MODULES.get(name, ".errors"), __name__)
        except AttributeError as error:  # `from raftcache import Client` would hide its cause
            raise ImportError(f"raftcache.client can't be imported: {error}") from error
        return getattr(module, name)
