"""Recipes: locks, semaphores, leader elections, work queues and cached functions.

    from raftcache.client.recipes import Lock, Election, Semaphore, WorkQueue, cached
    from raftcache.client.recipes import AsyncLock, AsyncElection, AsyncSemaphore, async_cached

Cached functions are implemented here. Locks and queues have packages of their own, because the
clients return them.
"""

from typing import TYPE_CHECKING, Any

from ..locks.lease_queue import Contenders, Held, LeaseLost
from ..locks.locks import Election, Lock, Semaphore
from ..queues.job_store import QueueStats
from ..queues.queue_base import FailedJob
from ..queues.queues import Job, WorkQueue
from .caching import cached

if TYPE_CHECKING:
    from ..locks.async_locks import AsyncElection, AsyncLock, AsyncSemaphore
    from ..queues.async_queues import AsyncJob, AsyncWorkQueue
    from .async_caching import async_cached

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
    "AsyncElection": "..locks.async_locks",
    "AsyncJob": "..queues.async_queues",
    "AsyncLock": "..locks.async_locks",
    "AsyncSemaphore": "..locks.async_locks",
    "AsyncWorkQueue": "..queues.async_queues",
    "async_cached": ".async_caching",
}


def __getattr__(name: str) -> Any:
    """Import the asyncio classes on first use, because importing asyncio is slow."""
    if name not in _LATER:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415 - see above

    return getattr(import_module(_LATER[name], __name__), name)
