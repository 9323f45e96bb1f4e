"""`queue`: lists work queues and their failed jobs, and retries, discards or deletes jobs."""

import os
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from textwrap import wrap

from raftcache.client.locks.lease_queue import Queue
from raftcache.client.queues.job_steps import FailedRecord
from raftcache.common.formats.inspect_replies import GroupInfo, QueueInfo
from raftcache.common.text.program import PROGRAM
from raftcache.job_systems.queues import priority_lists_of
from raftcache.limits import INT64_MAX
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.queue_table import QueueRow, rows_of
from raftcache.monitoring.inspection.steps import Collection, as_json
from raftcache.status import CollectionLength

from ...admin.data.client import LONG_TIMEOUT_SECONDS, OneShotClient
from ...admin.data.queues import QueueAdmin
from ...display import counted
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, CheckFailed, OrchestratorError, UsageError
from ...progress import ProgressNotes
from ..command import (
    CommandCall,
    DefaultSeconds,
    argument,
    command,
    number,
    request_timeout,
    switch,
)
from ..console import Console, agrees, columns, has_width, one_line
from ..fence import FENCE, open_client
from .inspect import collect, show
from .inspect.tables import is_called, print_queue_table, queue_command, unlisted_notes

_DONE = {"retry": "retried", "discard": "discarded", "clear": "deleted"}
_ROWS = 100
_VALUE_CHARACTERS = 40
_ERROR_CHARACTERS = 100
_NARROWEST_TEXT = 20
_NO_EXCEPTION = "none: its workers have ended, or have released it"


@command(
    argument("name", nargs="?", metavar="NAME", help="name of the queue (default: list them)"),
    argument(
        "action",
        nargs="?",
        choices=list(_DONE),
        metavar="retry|discard|clear",
        help="default: list the failed jobs",
    ),
    argument(
        "ids",
        nargs="*",
        default=[],
        type=number(1, INT64_MAX),
        metavar="ID",
        help="retry, discard: only these jobs (default: all that have failed)",
    ),
    argument("--namespace", default="", metavar="PREFIX", help="namespace of the queue"),
    argument(
        "--limit",
        type=number(1, INT64_MAX),
        metavar="N",
        help=f"maximum number of failed jobs to list (default: {_ROWS}; with --json, all)",
    ),
    switch("--yes", help="discard, clear: do not ask for confirmation"),
    FENCE,
    request_timeout(),
)
def run_queue(call: CommandCall) -> int:
    """List all queues or a queue's failed jobs, retry or discard failed jobs, or delete all jobs.

    `error` is the last exception. `clear` also deletes jobs that wait or are claimed. On a
    terminal, it asks first, as does `discard` without IDs. Exit code 1 if there is no such queue,
    or if an ID is not that of a failed job.

    NAME can also be a list or a sorted set in a job database, such as `celery`. The command then
    shows its jobs, its connected workers, and when it was last served. For a stream, it shows the
    lag, the pending entries and the connected workers of each consumer group.

    Examples:
        bin/cluster queue
        bin/cluster queue mail
        bin/cluster queue mail retry
        bin/cluster queue mail discard 17 18
        bin/cluster queue mail clear --namespace shop:
    """
    options = call.options
    namespace = os.fsencode(options.namespace)
    if options.action == "clear" and options.ids:
        raise UsageError("`clear` deletes all jobs, and takes no ID: `discard` deletes failed jobs")
    if options.action and options.limit:
        raise UsageError("--limit is only for lists: give the IDs of the jobs instead")
    if options.name is None:
        return _list_queues(call)
    try:
        prefix = Queue("queue", options.name, namespace=namespace).prefix
    except ValueError as error:
        raise UsageError(f"this is not the name of a queue: {error}") from error
    with _client(call) as client:
        if client.count(prefix):
            admin = QueueAdmin(client, prefix)
            return _change(call, admin) if options.action else _list_failed(call, admin)
    return _show_listed(call)


def _client(call: CommandCall) -> AbstractContextManager[OneShotClient]:
    return open_client(call, call.options.timeout or DefaultSeconds(LONG_TIMEOUT_SECONDS))


def _list_queues(call: CommandCall) -> int:
    options = call.options
    show(call, "queues", _queues_of(os.fsencode(options.namespace)), options.limit or _ROWS)
    return EXIT_OK


def _show_listed(call: CommandCall) -> int:
    """Show what `queue` lists under a name that no work queue of the given namespace has."""
    options = call.options
    name = options.name
    hints = [f"{PROGRAM} queue   lists the queues"]
    if not options.namespace:
        steps = topics.queues(os.fsencode(name))
        report: topics.Queues = collect(call, "queues", steps)
        backlog = _keys_called(name, [*(report.longest or ()), *report.idle])
        groups = [group for group in report.groups if is_called(group.key, name)]
        job_queues = [queue for queue in report.job_queues or () if is_called(queue.key, name)]
        if rows := rows_of([*(job_queues or backlog), *groups]):
            return _show_backlog(call, rows, backlog, groups)
        queues = [queue for queue in report.queues if is_called(queue.name, name)]
        if queues and name != "list":
            return _show_work_queue(call, queues)
        hints += unlisted_notes(report)
    if name == "list" and not options.action:
        return _list_queues(call)
    raise CheckFailed("there is no such queue", hint="\n".join(hints))


def _keys_called(name: str, listed: list[CollectionLength]) -> list[CollectionLength]:
    """Return the keys with this name, or else the priority lists that are listed under it."""
    if keys := [item for item in listed if is_called(item.key, name)]:
        return keys
    return [
        item
        for item in listed
        if (lists := priority_lists_of(item.key)) and is_called(lists[0], name)
    ]


def _show_backlog(
    call: CommandCall,
    rows: list[QueueRow],
    backlog: list[CollectionLength],
    groups: list[GroupInfo],
) -> int:
    if action := call.options.action:
        raise CheckFailed(
            f"`{action}` is only for work queues, and this is a key in the Redis database "
            f"{rows[0].database}",
            nothing_was=_DONE[action],
            hint="use the tools of its job system, which also update the other keys of the jobs",
        )
    print_queue_table(call.console, rows)
    call.console.document(backlog=as_json(backlog), groups=as_json(groups), rows=as_json(rows))
    return EXIT_OK


def _show_work_queue(call: CommandCall, queues: list[QueueInfo]) -> int:
    """List the failed jobs if only one queue has the name. A change needs its exact namespace."""
    names = [(os.fsdecode(queue.name), os.fsdecode(queue.namespace)) for queue in queues]
    if call.options.action or len(queues) > 1:
        commands = [one_line(os.fsencode(queue_command(*name))) for name in names[:_ROWS]]
        raise CheckFailed("there is no such queue outside a namespace", hint="\n".join(commands))
    call.options.name, call.options.namespace = names[0]
    with _client(call) as client:
        return _list_failed(call, QueueAdmin(client, queues[0].prefix))


def _queues_of(namespace: bytes) -> Collection[topics.Queues]:
    """Collect the queues of a namespace; empty: all, with the lists of the job databases."""
    report = yield from topics.queues()
    if not namespace:
        return report
    queues = [queue for queue in report.queues if queue.namespace == namespace]
    return topics.Queues(report.node, queues, longest=[], has_leader=report.has_leader).with_table()


def _list_failed(call: CommandCall, admin: QueueAdmin) -> int:
    options = call.options
    console = call.console
    limit = options.limit or (sys.maxsize if console.as_json else _ROWS)
    ids = admin.failed_ids(limit)
    jobs = admin.describe(ids)
    rows = [as_json(job) if console.as_json else _row(job) for job in jobs]
    total = max(len(rows), admin.stats().failed) if len(ids) == limit else len(rows)
    console.document(failed=total, jobs=rows)
    if not rows:
        console.say("no failed jobs")
    elif not console.as_json:
        _print_jobs(console, rows)
        summary = counted(total, "failed job")
        if len(rows) < total:
            summary = f"{len(rows):,} of {summary}; --limit or --json shows more"
        console.say(summary)
        if (options.name + options.namespace).isprintable():
            start = queue_command(options.name, options.namespace)
            hint = f"{start} retry   requeues the failed jobs; add IDs to select jobs"
            console.say(f"\n{hint}")
    return EXIT_OK


def _row(job: FailedRecord) -> list[str]:
    """Return the ID, the attempts, the value and the error of a job as text."""
    value = one_line(job.value, characters_max=_VALUE_CHARACTERS)
    if job.attempts is None:
        return [str(job.id), "unknown", value, "unknown"]
    error = one_line((job.error or _NO_EXCEPTION).encode(), characters_max=_ERROR_CHARACTERS)
    return [str(job.id), f"{job.attempts:,}", value, error]


def _print_jobs(console: Console, rows: list[list[str]]) -> None:
    """Print a table. If the terminal is too narrow, each error stands below its value."""
    head = ["ID", "attempts", "value", "error"]
    widths = [max(map(len, column)) + 2 for column in zip(head, *rows, strict=True)]
    # A table would take a leading parenthesis for a colour.
    if not has_width() or sum(widths) - 2 <= columns():
        cells = [[*numbers, f"(){value}", f"(){error}"] for *numbers, value, error in rows]
        console.table(head, cells, "rrll")
        return
    room = max(_NARROWEST_TEXT, columns() - sum(widths[:2]))
    cells = []
    for *numbers, value, error in rows:
        cells.append([*numbers, f"(){value}"])
        cells += [["", "", f"(red){line}"] for line in wrap(error, room)]
    console.table([*head[:2], "value and error"], cells, "rrl")


def _change(call: CommandCall, admin: QueueAdmin) -> int:
    options = call.options
    console = call.console
    done = 0
    verb = _DONE[options.action]
    notes = ProgressNotes(console.note)
    ids = sorted(set(options.ids))
    is_agreed = ids or options.action == "retry" or options.yes or console.as_json
    if is_agreed or not _is_interactive():
        changes = admin.change(options.action, ids)
    else:
        changes = _change_after_question(admin, options.action)
    try:
        for count in changes:
            done += count
            notes.say(f"{verb} {counted(done, 'job')} so far")
    except OrchestratorError:
        if done:
            console.note(f"{verb} {counted(done, 'job')} before the following error")
        raise
    console.say(f"{verb} {counted(done, 'job')}")
    if done < len(ids):
        console.note(f"not among the failed jobs: {len(ids) - done:,} of the given IDs")
    console.document(action=options.action, jobs=done)
    return EXIT_CHECK_FAILED if done < len(ids) else EXIT_OK


def _is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()


def _change_after_question(admin: QueueAdmin, action: str) -> Iterator[int]:
    """Delete all jobs, or all failed ones, if the user agrees. Later jobs are kept."""
    if action == "clear":
        last_id = admin.last_id()
        jobs = admin.stats()
        states = f"{jobs.waiting:,} waiting, {jobs.claimed:,} claimed, {jobs.failed:,} failed"
        _require_consent(f"Delete all jobs ({states})?", action)
        yield from admin.change(action, [], below=last_id + 1)
    elif ids := admin.failed_ids():
        _require_consent(f"Discard {counted(len(ids), 'failed job')}?", action)
        yield from admin.change(action, ids)


def _require_consent(question: str, action: str) -> None:
    if not agrees(f"{question} This can't be undone."):
        raise CheckFailed(f"nothing was {_DONE[action]}")
