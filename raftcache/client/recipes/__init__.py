"""Recipes: locks, semaphores, leader elections, work queues and cached functions.

    from raftcache.client.recipes import Lock, Election, Semaphore, WorkQueue, cached
    from raftcache.client.recipes import AsyncLock, AsyncElection, AsyncSemaphore, async_cached

``lease_queue``, ``job_store``, ``job_claims`` and ``caching`` implement each recipe once, as steps
that both clients can run.
"""

from typing import TYPE_CHECKING, Any

from .caching import cached
from .job_store import QueueStats
from .lease_queue import Contenders, Held, LeaseLost
from .locks import Election, Lock, Semaphore
from .queue_base import FailedJob
from .queues import Job, WorkQueue

if TYPE_CHECKING:
    from .async_caching import async_cached
    from .async_locks import AsyncElection, AsyncLock, AsyncSemaphore
    from .async_queues import AsyncJob, AsyncWorkQueue

__all__ = [
    "AsyncElection",
    "AsyncJob",
    "AsyncLock",
    "AsyncSemaphore",
    "AsyncWorkQueue",
    "Contenders",
    "Election",
    "FailedJob",
    "Held",
    "Job",
    "LeaseLost",
    "Lock",
    "QueueStats",
    "Semaphore",
    "WorkQueue",
    "async_cached",
    "cached",
]

_LATER = {
    "AsyncElection": ".async_locks",
    "AsyncJob": ".async_queues",
    "AsyncLock": ".async_locks",
    "AsyncSemaphore": ".async_locks",
    "AsyncWorkQueue": ".async_queues",
    "async_cached": ".async_caching",
}


def __getattr__(name: str) -> Any:
    """Import the asyncio classes on first use, because importing asyncio is slow."""
    if name not in _LATER:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415 - see above

    return getattr(import_module(_LATER[name], __name__), name)
