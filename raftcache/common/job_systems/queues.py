"""Recognizes the queues in a job database, and the workers that wait for them."""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from ...operations import REDIS_ENTRIES_MAX, WaitingCount
from .libraries import LIBRARIES, any_of

POLLED_SUFFIXES: Final = tuple(filter(None, (library.polled_suffix for library in LIBRARIES)))
"""If a key has the name of a list plus such a suffix, workers poll the list instead of blocking."""
REPORTED_BYTES_MAX: Final = 64 << 10
"""The maximum total size of the key names in a gateway's report of waiting workers."""

_QUEUE_LISTS: Final = any_of(library.queue_lists for library in LIBRARIES)
_QUEUE_ZSETS: Final = any_of(library.queue_zsets for library in LIBRARIES)
_REPLY_LISTS: Final = any_of(library.reply_lists for library in LIBRARIES)
_OTHER_LISTS: Final = any_of(library.other_lists for library in LIBRARIES)
_BOOKKEEPING: Final = any_of(library.bookkeeping for library in LIBRARIES)


def needs_workers(name: bytes, key_type: str) -> bool:
    """Return whether the elements of a key in a job database are jobs that could run now."""
    if key_type == "zset":
        return bool(_QUEUE_ZSETS.search(name))
    return bool(_QUEUE_LISTS.search(name)) or not (has_replies(name) or _OTHER_LISTS.search(name))


def has_replies(name: bytes) -> bool:
    """Return whether a client that pops from a list wants a reply or a result, and not a job."""
    return bool(_REPLY_LISTS.search(name)) and not _QUEUE_LISTS.search(name)


def is_bookkeeping(name: bytes) -> bool:
    """Return whether a library keeps something other than jobs in this list or sorted set."""
    return has_replies(name) or bool(_BOOKKEEPING.search(name))


def marker_of(name: bytes) -> bytes | None:
    """Return the sorted set on which workers wait for the jobs in this key, if there is one."""
    for library in LIBRARIES:
        for suffix in library.awaiting_suffixes:
            if name.endswith(suffix):
                return name.removesuffix(suffix) + library.awaited_suffix
    return None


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
