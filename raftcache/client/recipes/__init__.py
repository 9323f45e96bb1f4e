"""Recipes: locks, semaphores, leader elections, work queues and cached functions.

    from raftcache.client.recipes import Lock, Election, Semaphore, WorkQueue, cached
    from raftcache.client.recipes import AsyncLock, AsyncElection, AsyncSemaphore, async_cached

Cached functions are implemented here. Locks and queues have packages of their own, because the
clients return them.
"""

from raftcache.client.locks.lease_queue import Contenders, Held, LeaseLost
from raftcache.client.locks.locks import (
    AsyncElection,
    AsyncLock,
    AsyncSemaphore,
    Election,
    Lock,
    Semaphore,
)
from raftcache.client.queues.job_steps import QueueStats
from raftcache.client.queues.queues import AsyncJob, AsyncWorkQueue, FailedJob, Job, WorkQueue

from .caching import async_cached, cached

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
