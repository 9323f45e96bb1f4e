"""Asks the nodes for queues, locks and hot keys, and lays them out as small tables."""

import os
from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from raftcache.common.formats.inspect_replies import KeyCount
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.queue_table import QueueRow

from ....admin.observe.probe import Prober
from ....admin.observe.reports import try_report
from ...console import one_line

_SAMPLE_SECONDS = 1.0
_HOT_KEYS = 20
_NAME_CHARACTERS_MAX = 200
_HOLDER_CHARACTERS_MAX = 16
_QUEUE_HEAD = ("queues", "type", "db", "waiting", "delayed", "pending", "failed", "workers")

Row = tuple[str, ...]


class Usage(msgspec.Struct, frozen=True):
    """How clients use a cluster. A field is None if its value is unknown."""

    queues: topics.Queues | None = None
    clients: topics.Clients | None = None
    hot: topics.Hot | None = None


class Panel(msgspec.Struct, frozen=True):
    """A table of named rows, the most important first. ``rows`` is None if they are unknown."""

    head: Row
    rows: list[Row] | None

    @property
    def height(self) -> int:
        """The lines that the whole table needs."""
        return 2 if self.rows is None else 1 + len(self.rows)

    def lines(self, width: int, height: int) -> list[str]:
        """Return the head and the first rows. Names are shortened to fit."""
        title, *units = self.head
        if self.rows is None:
            return [title, "  not known"]
        rows = [(f"  {name}", *cells) for name, *cells in self.rows[: height - 1]]
        if len(rows) < len(self.rows):
            title += f" ({len(rows):,} of {len(self.rows):,})"
        table = [(title, *units), *rows]
        widths = [max(map(len, column)) + 1 for column in zip(*table, strict=True)][1:]
        room = max(1, width - sum(widths))
        return [
            _shortened(name, room).ljust(room) + "".join(map(str.rjust, cells, widths))
            for name, *cells in table
        ]


def collect(prober: Prober, answering: Callable[[], Sequence[str]]) -> Usage:
    """Fetch the queues, clients and hot keys from the nodes that ``answering`` returns.

    Hot keys are found by sampling, so the call takes at least ``_SAMPLE_SECONDS``.
    """
    hot = try_report(prober, answering, topics.hot(_SAMPLE_SECONDS, _HOT_KEYS))
    queues = try_report(prober, answering, topics.queues())
    return Usage(queues, try_report(prober, answering, topics.clients()), hot)


def panels(usage: Usage) -> list[tuple[Panel, ...]]:
    """Return the tables that are not empty, in groups that stand side by side."""
    queues = None if usage.queues is None else list(map(_queue, usage.queues.rows))
    groups = [
        (Panel(_QUEUE_HEAD, queues),),
        (
            Panel(("locks", "holder", "others"), _locks(usage.clients)),
            Panel(("hot keys", "reads/s", "writes/s"), _hot_keys(usage.hot)),
        ),
    ]
    shown = [tuple(panel for panel in group if panel.rows != []) for group in groups]
    return [group for group in shown if group]


def _queue(queue: QueueRow) -> Row:
    group = "" if queue.group is None else f" ({_name(queue.group)})"
    return (
        _name(queue.namespace + queue.name) + group,
        queue.type,
        format_number(queue.database),
        queue.waiting_text(),
        *map(format_number, (queue.delayed, queue.pending, queue.failed, queue.connected_workers)),
    )


def format_number(value: float | None) -> str:
    """Return a whole number, or a dash if it is not known."""
    return "-" if value is None else f"{value:,.0f}"


def _locks(report: topics.Clients | None) -> list[Row] | None:
    """Return a row for each lock, semaphore and election.

    A row has the name, the first holder, and the number of clients queued behind that holder.
    """
    if report is None or report.sessions is None:
        return None
    counts: Counter[tuple[bytes, str]] = Counter()
    holders = {}
    for session in report.sessions:
        for place in session.locks:
            lock = place.namespace + place.name, place.kind
            counts[lock] += 1
            if place.position == 1:
                holder = _name(os.fsencode(session.client or f"session {session.id}"))
                holders[lock] = _shortened(holder, _HOLDER_CHARACTERS_MAX)
    return [
        (_name(lock[0]), holders[lock], f"{count - 1:,}") for lock, count in counts.most_common()
    ]


def _hot_keys(report: topics.Hot | None) -> list[Row] | None:
    if report is None:
        return None
    reads, writes = (
        Counter({_hot_name(item): item.count for item in items})
        for items in (report.most_read, report.most_written)
    )
    return [
        (name, *(f"{counts[name] / report.seconds:,.0f}" for counts in (reads, writes)))
        for name, _ in (reads + writes).most_common()
    ]


def _hot_name(item: KeyCount) -> str:
    queue = item.queue
    return _name(item.key) if queue is None else f"queue {_name(queue.namespace + queue.name)}"


def _name(name: bytes) -> str:
    return one_line(name, characters_max=_NAME_CHARACTERS_MAX)


def _shortened(text: str, width: int) -> str:
    return text if len(text) <= width else f"{text[: width - 1]}…"
