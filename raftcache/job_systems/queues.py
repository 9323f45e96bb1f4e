"""Recognizes the queues in a job database, and the workers that wait for them."""

import re
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, TypeAlias

from raftcache.operations import REDIS_ENTRIES_MAX, WaitingCount

from .libraries import LIBRARIES, Library, any_of

IsInUse: TypeAlias = Callable[[Library], bool]
"""Says whether a library is in use where the examined key is."""

POLLED_SUFFIXES: Final = tuple(filter(None, (library.polled_suffix for library in LIBRARIES)))
"""If a key has the name of a list plus such a suffix, workers poll the list instead of blocking."""
REPORTED_BYTES_MAX: Final = 64 << 10
"""The maximum total size of the key names in a gateway's report of waiting workers."""


class _Names:
    """The names that the libraries give to one kind of key."""

    def __init__(self, expression_of: Callable[[Library], bytes]) -> None:
        self._expressions = [
            (library, re.compile(expression))
            for library in LIBRARIES
            if (expression := expression_of(library))
        ]

    def includes(self, name: bytes, is_in_use: IsInUse) -> bool:
        """Return whether a key is of this kind."""
        for library, expression in self._expressions:
            if expression.search(name):
                is_generic = library.generic_names and re.search(library.generic_names, name)
                if not is_generic or is_in_use(library):
                    return True
        return False


_PRIORITIES: Final = [b"%d" % priority for priority in range(1, 10)]
_PRIORITY_SEPARATORS: Final = list(
    filter(None, (library.priority_separator for library in LIBRARIES))
)
_QUEUE_LISTS: Final = any_of(library.queue_lists for library in LIBRARIES)
_REPLY_LISTS: Final = any_of(library.reply_lists for library in LIBRARIES)
_QUEUE_ZSETS: Final = _Names(lambda library: library.queue_zsets)
_OTHER_LISTS: Final = _Names(lambda library: library.other_lists)
_BOOKKEEPING: Final = _Names(lambda library: library.bookkeeping)


def needs_workers(name: bytes, key_type: str, is_in_use: IsInUse = lambda _: True) -> bool:
    """Return whether the elements of a key in a job database are jobs that could run now."""
    if key_type == "zset":
        return _QUEUE_ZSETS.includes(name, is_in_use)
    if _QUEUE_LISTS.search(name):
        return True
    return not (has_replies(name) or _OTHER_LISTS.includes(name, is_in_use))


def has_replies(name: bytes) -> bool:
    """Return whether a client that pops from a list wants a reply or a result, and not a job."""
    return bool(_REPLY_LISTS.search(name)) and not _QUEUE_LISTS.search(name)


def is_bookkeeping(name: bytes, is_in_use: IsInUse) -> bool:
    """Return whether a library keeps something other than jobs in this list or sorted set."""
    return has_replies(name) or _BOOKKEEPING.includes(name, is_in_use)


def marker_of(name: bytes) -> bytes | None:
    """Return the sorted set on which workers wait for the jobs in this key, if there is one."""
    for library in LIBRARIES:
        for suffix in library.awaiting_suffixes:
            if name.endswith(suffix):
                return name.removesuffix(suffix) + library.awaited_suffix
    return None


def priority_lists_of(name: bytes) -> list[bytes]:
    """For a priority list, return all lists of its queue, the main list first. Otherwise none."""
    for separator in _PRIORITY_SEPARATORS:
        queue, found, priority = name.rpartition(separator)
        if found and priority in _PRIORITIES:
            return [queue, *(queue + separator + each for each in _PRIORITIES)]
    return []


def queue_of_waiter(name: bytes, key_type: str) -> tuple[bytes, str]:
    """Return the name and type of the job queue that a worker serves by blocking on this key.

    For example, a BullMQ worker blocks on the sorted set ``bull:mail:marker``, but its jobs are in
    the list ``bull:mail:wait``. Priority lists count as their main queue.
    """
    for library in LIBRARIES:
        if key_type == "zset" and library.awaited_suffix and name.endswith(library.awaited_suffix):
            return name.removesuffix(library.awaited_suffix) + library.awaiting_suffixes[0], "list"
        if library.priority_separator:
            name = name.partition(library.priority_separator)[0]
    return name, key_type


def limit_report(waiting: Iterable[WaitingCount]) -> list[WaitingCount]:
    """Truncate a gateway's report of waiting workers to the limits for its count and size."""
    kept = []
    size = 0
    for database, name, key_type, workers in islice(waiting, REDIS_ENTRIES_MAX):
        size += len(name)
        if size > REPORTED_BYTES_MAX:
            break
        kept.append((database, name, key_type, workers))
    return kept
