"""Collects what is inside a cluster, for the command ``inspect`` and for the live page.

Each topic is a generator of steps without I/O, which ``steps`` describes. No topic needs a quorum.
"""

from .data import Memory, Queues, memory, queues
from .steps import Ask, Collection, as_json, run_async
from .traffic import Clients, Hot, Slow, clients, hot, slow

__all__ = [
    "Ask",
    "Clients",
    "Collection",
    "Hot",
    "Memory",
    "Queues",
    "Slow",
    "as_json",
    "clients",
    "hot",
    "memory",
    "queues",
    "run_async",
    "slow",
]
