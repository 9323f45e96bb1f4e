"""The topics about what is stored: memory and work queues."""

from collections.abc import Callable
from operator import attrgetter
from typing import Final

import msgspec

from ..formats.inspect_replies import (
    KeySize,
    MemoryPage,
    QueueInfo,
    Usage,
    common_folder,
    folder_of,
)
from .steps import Collection, PageReader, ask_all

LARGEST_KEYS: Final = 10
_SIZE: Final = attrgetter("size_bytes")


class Memory(msgspec.Struct, kw_only=True):
    """The memory of the keys with a prefix: ``total`` is ``folders``, ``other`` and ``direct``."""

    prefix: bytes
    node: str = ""
    keys_expected: int = 0
    """How many keys had the prefix when the first page was read."""
    used_bytes: int = 0
    """Of the whole cache, like the next two."""
    max_bytes: int = 0
    eviction: str = ""
    total: Usage
    folders: list[Usage] = []
    """The largest folders, in descending order. One with a single subfolder has its name."""
    other_folders: int = 0
    other: Usage
    direct: Usage
    """The keys that are in no folder below the prefix."""
    largest: list[KeySize] = []


class Queues(msgspec.Struct, frozen=True):
    """The work queues of all namespaces."""

    node: str
    queues: list[QueueInfo]


def memory(
    prefix: bytes = b"", on_progress: Callable[[Memory], None] | None = None, limit: int = 20
) -> Collection[Memory]:
    """Add up the keys with a prefix, page by page. ``on_progress`` gets the sums so far.

    Each page is of the time at which it is read.
    """
    statuses, _ = yield from ask_all({"op": "status"})
    reader = PageReader(statuses)
    report = Memory(prefix=prefix, total=Usage(prefix), other=Usage(prefix), direct=Usage(prefix))
    last: list[Usage] = []  # The next page may continue this folder.
    after: bytes | None = b""
    while after is not None:
        reply = yield from reader.page("memory", prefix=prefix, after=after)
        page = msgspec.convert(reply, MemoryPage)
        report.node, report.eviction, after = reader.node, page.eviction, page.next
        report.used_bytes, report.max_bytes = page.used_bytes, page.max_bytes
        report.keys_expected = page.count or report.keys_expected
        for usage in (page.direct, *page.folders):
            report.total.add(usage)
        report.direct.add(page.direct)
        report.largest = sorted(report.largest + page.largest, key=_SIZE)[::-1][:LARGEST_KEYS]
        folders = _joined(prefix, last, page.folders)
        last = [folders.pop()] if folders and after is not None else []
        _rank(report, folders, limit)
        if on_progress is not None:
            on_progress(msgspec.structs.replace(report, folders=report.folders + last))
    return report


def _joined(prefix: bytes, last: list[Usage], folders: list[Usage]) -> list[Usage]:
    """Return the last folder of a page and those of the next, whose first may be the same."""
    if last and folders and folders[0].prefix.startswith(folder_of(prefix, last[0].prefix)):
        folders[0].add(last[0])
        folders[0].prefix = common_folder(last[0].prefix, folders[0].prefix)
        return folders
    return last + folders


def _rank(report: Memory, folders: list[Usage], limit: int) -> None:
    """Add complete folders to a report, which keeps only the largest."""
    ranked = sorted(report.folders + folders, key=_SIZE, reverse=True)
    report.folders = ranked[:limit]
    for usage in ranked[limit:]:
        report.other_folders += 1
        report.other.add(usage)


def queues() -> Collection[Queues]:
    """List the queues that have ever had a job."""
    statuses, _ = yield from ask_all({"op": "status"})
    reader = PageReader(statuses)
    found = yield from reader.items("queues", "after", QueueInfo)
    return Queues(reader.node, found)
