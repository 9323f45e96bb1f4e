"""`queue`: lists work queues and their failed jobs, and retries, discards or deletes jobs."""

import os
import sys
from contextlib import closing

import msgspec

from raftcache.client.locks.lease_queue import Queue
from raftcache.client.queues.job_steps import FailedRecord
from raftcache.common.program import PROGRAM
from raftcache.limits import INT64_MAX
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.steps import Collection, as_json

from ...admin.data.client import TIMEOUT_SECONDS
from ...admin.data.queues import QueueAdmin
from ...display import counted
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, CheckFailed, OrchestratorError, UsageError
from ...progress import ProgressNotes
from ..command import CommandCall, argument, command, number, switch
from ..console import one_line
from ..target import hint_for
from .inspect import show
from .inspect.tables import queue_command

_DONE = {"retry": "retried", "discard": "discarded", "clear": "deleted"}
_ROWS = 100
_VALUE_CHARACTERS = 40
_ERROR_CHARACTERS = 100


@command(
    argument("name", nargs="?", metavar="NAME", help="name of the queue (default: list them)"),
    argument(
        "action",
        nargs="?",
        choices=[*_DONE],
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
        help=f"the most failed jobs to list (default: {_ROWS}; with --json, all)",
    ),
    switch("--yes", help="discard: do not ask"),
)
def run_queue(call: CommandCall) -> int:
    """List the work queues or the failed jobs of one, retry or discard those, or delete all jobs.

    `attempts` counts those that ended with an exception. On a terminal, `discard` without IDs asks
    first. `clear` also deletes jobs that wait or are claimed. Exit code 1 if there is no such
    queue, or if an ID is not that of a failed job.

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
        raise UsageError("`clear` deletes all jobs, and takes no ID: `discard` deletes failed ones")
    if options.action and options.limit:
        raise UsageError("--limit is only for lists: give the IDs of the jobs instead")
    if options.name is not None:
        try:
            prefix = Queue("queue", options.name, namespace=namespace).prefix
        except ValueError as error:
            raise UsageError(f"this is not the name of a queue: {error}") from error
        with closing(call.cluster.client(TIMEOUT_SECONDS)) as client:
            if client.count(prefix):
                admin = QueueAdmin(client, prefix)
                return _change(call, admin) if options.action else _list_failed(call, admin)
        if options.action or options.name != "list":
            raise CheckFailed("there is no such queue", hint=f"{PROGRAM} queue   lists them")
    show(call, "queues", _queues_of(namespace), options.limit or _ROWS)
    return EXIT_OK


def _queues_of(namespace: bytes) -> Collection[topics.Queues]:
    """Collect the queues of a namespace; empty: all, with the lists of the databases for jobs."""
    report = yield from topics.queues()
    if not namespace:
        return report
    queues = [queue for queue in report.queues if queue.namespace == namespace]
    return msgspec.structs.replace(report, queues=queues, longest=[])


def _list_failed(call: CommandCall, admin: QueueAdmin) -> int:
    options = call.options
    console = call.console
    limit = options.limit or (sys.maxsize if console.as_json else _ROWS)
    ids = admin.failed_ids(limit)
    jobs = admin.describe(ids)
    rows = [as_json(job) if console.as_json else _row(job) for job in jobs]
    total = max(len(rows), admin.count_failed()) if len(ids) == limit else len(rows)
    console.document(failed=total, jobs=rows)
    if not rows:
        console.say("no failed jobs")
    elif not console.as_json:
        console.table(["ID", "attempts", "value", "error"], rows, "rrll")
        summary = counted(total, "failed job")
        if len(rows) < total:
            summary = f"{len(rows):,} of {summary}; --limit or --json shows more"
        console.say(summary)
        if (options.name + options.namespace).isprintable():
            start = queue_command(options.name, options.namespace)
            hint = f"{start} retry   lets them wait again; add IDs for only some"
            console.say("\n" + (hint_for(call.remote, hint) if call.remote else hint))
    return EXIT_OK


def _row(job: FailedRecord) -> list[str]:
    """Return the cells of a job. A table would take a leading parenthesis for a colour."""
    value = one_line(job.value, characters_max=_VALUE_CHARACTERS)
    if job.error is None:
        return [str(job.id), "(dim)unknown", f"(){value}", "(dim)unknown"]
    error = one_line(job.error.encode(), characters_max=_ERROR_CHARACTERS)
    return [str(job.id), f"{job.attempts:,}", f"(){value}", f"(){error}"]


def _change(call: CommandCall, admin: QueueAdmin) -> int:
    options = call.options
    console = call.console
    done = 0
    verb = _DONE[options.action]
    notes = ProgressNotes(console.note)
    ids = sorted({*options.ids})
    is_agreed = ids or options.action != "discard" or options.yes or console.as_json
    changes = admin.change(options.action, ids)
    if not is_agreed and _is_interactive():
        # Jobs that fail while the question is open are kept.
        agreed = _ask_to_discard(admin.failed_ids())
        changes = admin.change(options.action, agreed) if agreed else iter(())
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


def _ask_to_discard(ids: list[int]) -> list[int]:
    """Return the IDs if the user agrees."""
    if ids:
        question = f"Discard {counted(len(ids), 'failed job')}? This can't be undone. [y/N] "
        print(question, end="", flush=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise CheckFailed("nothing was discarded")
    return ids
