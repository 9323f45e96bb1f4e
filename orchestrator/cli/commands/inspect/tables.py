"""Prints the reports of `inspect`. Each function prints at most ``limit`` rows of a long list."""

import os
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from raftcache.common.formats.inspect_replies import (
    CommandTotals,
    KeyCount,
    KeySize,
    QueueInfo,
    QueueName,
    SlowRequest,
    Usage,
)
from raftcache.common.text.durations import in_largest_unit
from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.inspection.queue_table import QueueRow
from raftcache.monitoring.inspection.topics import Clients, ClientSession, Hot, Memory, Queues, Slow

from ....display import counted, describe_collection, shell_word
from ....units import format_size
from ...console import Console, has_width, one_line

_BAR_WIDTH = 12
_NAME_CHARACTERS = 70
_HINTS = 10
_UNKNOWN = "(dim)unknown"
_GROUP_LEGEND = "For a consumer group, `waiting` is its lag."
_LENGTH_LEGEND = "A length in parentheses may count scheduled, running or finished jobs."


def print_memory(console: Console, report: Memory, _limit: int) -> None:
    """Print the fill of the cache, the memory by prefix, and the largest keys."""
    total = report.total
    used = report.used_bytes
    most = report.max_bytes
    fill = f"{format_size(used)} of {format_size(most)} ({_percent(used, most)})"
    console.say(f"cache  {_bar(used, most)}  {fill}, eviction {report.eviction}\n")
    if not total.keys:
        console.say(f"no key begins with {_text(report.prefix)}" if report.prefix else "no keys")
        return
    rows = [(usage, _cell(usage.prefix)) for usage in report.folders]
    if report.direct.keys:
        rows.append((report.direct, "(dim)keys without a further / or :"))
    rows.sort(key=lambda row: -row[0].size_bytes)
    if report.other_folders:
        rows.append((report.other, f"(dim){report.other_folders:,} more"))
    rows.append((total, "(bold)total"))
    head = ["memory", "share", "", "keys", "expires", "evictable", "prefix"]
    console.table(head, [[*_usage(usage, total), name] for usage, name in rows], "rlrrrrl")
    console.say(
        f"\n{format_size(total.expiring_bytes)} expire, {format_size(total.evictable_bytes)} may be"
        f" evicted, {format_size(total.pinned_bytes)} are pinned,"
        f" {format_size(total.bound_bytes)} are bound to sessions\n"
    )
    largest = [
        [format_size(key.size_bytes), _span(key.ttl_ms, "never"), _name_with_type(key)]
        for key in report.largest
    ]
    console.table(["memory", "expires", "largest keys"], largest, "rrl")


def _key_or_queue(item: KeySize | KeyCount) -> str:
    return f"()queue {_queue_name(item.queue)} (all its keys)" if item.queue else _cell(item.key)


def _name_with_type(key: KeySize) -> str:
    if key.length is None:
        return _key_or_queue(key)
    return f"{_cell(key.key)}  {describe_collection(key.type, key.length)}"


def _usage(usage: Usage, total: Usage) -> list[str]:
    size = usage.size_bytes
    return [
        format_size(size),
        "" if usage is total else _bar(size, total.size_bytes),
        _percent(size, total.size_bytes),
        f"{usage.keys:,}",
        _percent(usage.expiring_bytes, size),
        _percent(usage.evictable_bytes, size),
    ]


def print_hot(console: Console, report: Hot, _limit: int) -> None:
    """Print the most read and the most written keys."""
    reads, writes = counted(report.reads, "read"), counted(report.writes, "write")
    console.say(f"{reads} and {writes} of single keys in {report.seconds:g} s")

    def row(count: KeyCount, total: int) -> list[str]:
        share = [_bar(count.count, total), _percent(count.count, total)]
        return [
            f"{count.count:,}",
            f"{count.count / report.seconds:,.1f}",
            *share,
            _key_or_queue(count),
        ]

    for noun, title, counts, total in (
        ("reads", "most read", report.most_read, report.reads),
        ("writes", "most written", report.most_written, report.writes),
    ):
        if counts:
            console.say()
            head = [noun.rjust(6), "per s", "share", "", title]
            console.table(head, [row(count, total) for count in counts], "rrlrl")
    _print_unknown(console, report.unknown)


def print_slow(console: Console, report: Slow, limit: int) -> None:
    """Print the slowest request of each kind, the latest ones, and the Redis commands."""
    head = ["time", "duration", "size", "node", "client", "operation", "key"]
    if report.requests:
        latest = f"\nthe latest requests that took {report.threshold_ms} ms or more"
        for title, requests in (
            ("the slowest of each operation and size", report.slowest),
            (latest, report.requests),
        ):
            console.say(console.paint(title, "bold"))
            console.table(head, list(map(_slow_row, requests[:limit])), "lrrllll")
    else:
        console.say(f"no request has taken {report.threshold_ms} ms or more")
    if report.redis_commands:
        console.say(console.paint("\nRedis commands since the start of the gateways", "bold"))
        head = ["command", "calls", "failed", "rejected", "total", "average"]
        console.table(head, list(map(_command_row, report.redis_commands[:limit])), "lrrrrr")
    _print_unknown(console, report.unknown)


def _command_row(totals: CommandTotals) -> list[str]:
    duration_ms = totals.duration_us / 1_000
    return [
        _cell(totals.command.upper().replace("|", " ").encode()),
        f"{totals.calls:,}",
        *(f"(red){count:,}" if count else "0" for count in (totals.failed, totals.rejected)),
        f"{duration_ms:,.0f} ms" if duration_ms else "-",
        f"{duration_ms / max(totals.calls, 1):,.2f} ms" if duration_ms else "-",
    ]


def _slow_row(request: SlowRequest) -> list[str]:
    when = time.localtime(request.unix_ms / 1_000)
    operation = request.op
    if request.within and request.operations > 1:
        operation += f" ({request.within} of {request.operations:,})"
    if request.result not in ("ok", "forwarded"):
        operation = f"(red){operation}: {request.result}"
    return [
        time.strftime("%H:%M:%S" if when[:3] == time.localtime()[:3] else "%Y-%m-%d %H:%M", when),
        f"{request.duration_ms:,} ms",
        format_size(request.size_bytes),
        request.node,
        _client(request.client),
        operation,
        _cell(request.key) if request.key else "-",
    ]


def print_clients(console: Console, report: Clients, limit: int) -> None:
    """Print the connections of each node, and the sessions. Sessions with keys come first."""
    rows = [[node.node, f"{node.connections:,}", _count(node.watches)] for node in report.nodes]
    console.table(["node", "connections", "watches"], rows, "lrr")
    console.say()
    sessions = sorted(
        report.sessions, key=lambda session: (not session.locks, -session.bound_count)
    )
    if sessions:
        rows = [row for session in sessions[:limit] for row in _session_rows(session)]
        console.table(["session", "client", "age", "ttl", "locks and bound keys"], rows, "llrrl")
    more = "; --limit or --json shows more" if len(sessions) > limit else ""
    console.say(f"{counted(len(sessions), 'session')}{more}")
    _print_unknown(console, report.unknown)


def _session_rows(session: ClientSession) -> list[list[str]]:
    lines = []
    for place in sorted(session.locks, key=lambda place: place.position != 1):  # held locks first
        name = f"{place.kind} {_text(place.name)}{_namespace(place.namespace)}"
        if place.position == 1:
            lines.append(f"holds {name}")
        else:  # How many places a semaphore has is known only to its clients.
            verb = "wants" if place.kind == "semaphore" else "waits for"
            lines.append(f"{verb} {name}, at position {place.position:,}")
    lines = [*lines, *map(_cell, session.bound_keys)][:10]
    if session.bound_count > len(lines):
        lines.append(f"(dim)and {session.bound_count - len(lines):,} more")
    about = [str(session.id), _client(session.client), _span(session.age_ms), _span(session.ttl_ms)]
    first, *others = lines or ["-"]
    return [[*about, first], *(["", "", "", "", line] for line in others)]


def print_queues(console: Console, report: Queues, limit: int) -> None:
    """Print the table of queues and the errors of work queues. ``limit`` is for Redis' queues."""
    if report.has_leader:
        console.say_problems(report.problems)
    elif report.rows:
        console.say_problems(["workers can't take jobs: the cluster has no leader"])
    left_out = set([row for row in report.rows if row.database is not None][limit:])
    if report.rows:
        print_queue_table(console, [row for row in report.rows if row not in left_out])
    elif report.longest is not None and not report.has_more_keys:
        has_others = report.unlisted_databases
        console.say("the job databases have no backlog" if has_others else "no queues")
    if left_out:
        console.say(f"{len(left_out):,} more; --limit or --json shows them")
    _print_omissions(console, report)
    if report.longest is None:
        note = "the lists in job databases are not counted yet: try again in a few seconds"
        console.say(console.paint(note, "yellow"))
    _print_errors(console, report)
    for warning in report.warnings:
        console.say_warning(warning)


def _print_omissions(console: Console, report: Queues) -> None:
    if report.has_more_keys:
        console.say(f"only the longest keys were examined: `{PROGRAM} queue NAME` finds any key")
    if report.has_more_groups:
        console.say(f"not all consumer groups were read: `{PROGRAM} queue NAME` finds any stream")
    for note in unlisted_notes(report):
        console.say(note)


def unlisted_notes(report: Queues) -> list[str]:
    """Name the databases whose jobs are missing from a report."""
    return [
        f"the queues of database {number} are not listed, because it is not in cache.never_evict"
        for number in report.unlisted_databases
    ]


def print_queue_table(console: Console, queues: list[QueueRow]) -> None:
    """Print queues of any type, without the columns that no queue has."""
    rows = list(map(_queue_cells, queues))
    head = [title for title in rows[0] if any(row[title] != "-" for row in rows)]
    sides = "".join("l" if title in ("type", "queue") else "r" for title in head)
    optional = [title for title in ("oldest", "delayed") if title in head and has_width()]
    console.table(head, [[row[title] for title in head] for row in rows], sides, optional=optional)
    if any(queue.type == "group" for queue in queues):
        console.say_wrapped(console.paint(_GROUP_LEGEND, "dim"))
    if any(queue.waiting and not queue.needs_workers for queue in queues):
        console.say_wrapped(console.paint(_LENGTH_LEGEND, "dim"))


def _queue_cells(queue: QueueRow) -> dict[str, str]:
    group = "" if queue.group is None else f" (group {_text(queue.group)})"
    waiting = queue.waiting_text()
    return {
        "waiting": f"(dim){waiting}" if waiting.startswith("(") else waiting,
        "delayed": _count(queue.delayed, "-"),
        "pending": _count(queue.pending, "-"),
        "failed": f"(red){queue.failed:,}" if queue.failed else _count(queue.failed, "-"),
        "workers": _count(queue.connected_workers, "-"),
        "oldest": _span(queue.oldest_ms, "-"),
        "last served": ("(yellow)" if queue.is_stalled else "") + _last_served(queue),
        "type": queue.type,
        "db": _count(queue.database, "-"),
        "queue": f"(){_queue_name(queue)}{group}",
    }


def _last_served(queue: QueueRow) -> str:
    if queue.last_served_ms is not None:
        return f"{_span(queue.last_served_ms)} ago"
    if queue.unserved_ms is None:
        return _UNKNOWN if queue.needs_workers else "-"
    return f"not in {_span(queue.unserved_ms)}" if queue.waiting and queue.needs_workers else "-"


def is_called(key: bytes, name: str) -> bool:
    """Return whether ``name`` is this key, or the text that the tables show for it."""
    return name in (os.fsdecode(key), _text(key))


def _print_errors(console: Console, report: Queues) -> None:
    for queue in report.queues:
        rows = [
            [f"{reason.failed:,}", f"{reason.retried:,}", _error(reason.error)]
            for reason in queue.reasons
        ]
        if queue.has_more_reasons:
            rows.append(["", "", "(dim)not all errors are counted"])
        if rows:
            console.say()
            console.table(["failed", "retrying", f"errors of {_queue_name(queue)}"], rows, "rrl")


def failure_hints(report: Queues) -> Iterator[str]:
    """Yield the command for the queues with the most failed jobs, if their names can be typed."""
    for queue in sorted(report.queues, key=lambda queue: -queue.failed)[:_HINTS]:
        name = os.fsdecode(queue.name)
        namespace = os.fsdecode(queue.namespace)
        if queue.failed and (name + namespace).isprintable():
            yield f"{queue_command(name, namespace)}   lists the failed jobs"


def queue_command(name: str, namespace: str) -> str:
    """Return the command `queue` for a queue, without an action."""
    options = f"--namespace={shell_word(namespace)} " * bool(namespace)
    options += "-- " * name.startswith("-")
    return f"{PROGRAM} queue {options}{shell_word(name)}"


def print_settings(console: Console, report: dict[str, Any], _limit: int) -> None:
    """Print each setting with its nodes; a setting that differs between nodes has several rows."""
    nodes: dict[str, dict[str, str]] = report["nodes"]
    rows = []
    for name in dict.fromkeys(
        name for node_names in sorted(nodes.values(), key=len)[::-1] for name in node_names
    ):
        groups = defaultdict(list)
        for node, settings in nodes.items():
            groups[settings.get(name, "unknown")].append(node)
        colour = "(yellow)" if len(groups) > 1 else ""
        rows += [[name, colour + value, ", ".join(names)] for value, names in groups.items()]
    console.table(["setting", "value", "nodes"], rows, "lll")
    _print_unknown(console, report["unknown"])


def _print_unknown(console: Console, unknown: dict[str, str]) -> None:
    for node, reason in unknown.items():
        console.say(console.paint(f"unknown for {node}: it {reason}", "yellow"))


def _text(name: bytes) -> str:
    return one_line(name, characters_max=_NAME_CHARACTERS)


def _cell(name: bytes) -> str:
    """Return text of a user for a table, which would take a leading parenthesis for a colour."""
    return f"(){_text(name)}"


def _client(name: str | None) -> str:
    return _UNKNOWN if name is None else f"(){name}"


def _error(error: str | None) -> str:
    return "(dim)no exception recorded" if error is None else f"(){one_line(error.encode())}"


def _queue_name(queue: QueueInfo | QueueName | QueueRow) -> str:
    return _text(queue.name) + _namespace(queue.namespace)


def _namespace(prefix: bytes) -> str:
    return f" in {_text(prefix)}" if prefix else ""


def _count(count: int | None, if_none: str = _UNKNOWN) -> str:
    return if_none if count is None else f"{count:,}"


def _bar(part: int, whole: int) -> str:
    return ("█" * min(_BAR_WIDTH, round(_BAR_WIDTH * part / (whole or 1)))).ljust(_BAR_WIDTH, "·")


def _percent(part: int, whole: int) -> str:
    """Return a share, which is 0% or 100% only if that is exact."""
    percent = round(100 * part / (whole or 1))
    if 0 < part < whole and percent in (0, 100):
        return "<1%" if percent == 0 else ">99%"
    return f"{percent}%"


def _span(milliseconds: int | None, if_none: str = _UNKNOWN) -> str:
    if milliseconds is None:
        return if_none
    count, unit = in_largest_unit(milliseconds)
    return f"{count}{unit[0]}"
