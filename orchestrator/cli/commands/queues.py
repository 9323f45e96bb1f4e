"""`queue`: retries, discards or deletes the jobs of a work queue."""

import os
from contextlib import closing

from raftcache.client.locks.lease_queue import Queue
from raftcache.common.program import PROGRAM
from raftcache.limits import INT64_MAX

from ...admin.data.client import TIMEOUT_SECONDS
from ...admin.data.queues import QueueAdmin
from ...display import counted
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, CheckFailed, OrchestratorError, UsageError
from ...progress import ProgressNotes
from ..command import CommandCall, argument, command, number

_DONE = {"retry": "retried", "discard": "discarded", "clear": "deleted"}


@command(
    argument("name", metavar="NAME", help="name of the queue"),
    argument("action", choices=[*_DONE], metavar="retry|discard|clear"),
    argument(
        "ids",
        nargs="*",
        default=[],
        type=number(1, INT64_MAX),
        metavar="ID",
        help="retry, discard: only these jobs (default: all that have failed)",
    ),
    argument("--namespace", default="", metavar="PREFIX", help="namespace of the queue"),
)
def run_queue(call: CommandCall) -> int:
    """Retry or discard the failed jobs of a work queue, or delete all its jobs.

    `clear` also deletes jobs that wait or are claimed. Exit code 1 if there is no such queue, or if
    an ID is not that of a failed job.

    Examples:
        bin/cluster inspect queues
        bin/cluster queue mail retry
        bin/cluster queue mail discard 17 18
        bin/cluster queue mail clear --namespace shop:
    """
    options = call.options
    console = call.console
    if options.action == "clear" and options.ids:
        raise UsageError("`clear` deletes all jobs, and takes no ID: `discard` deletes failed ones")
    try:
        prefix = Queue("queue", options.name, namespace=os.fsencode(options.namespace)).prefix
    except ValueError as error:
        raise UsageError(f"this is not the name of a queue: {error}") from error
    done = 0
    verb = _DONE[options.action]
    notes = ProgressNotes(console.note)
    ids = sorted({*options.ids})
    with closing(call.cluster.client(TIMEOUT_SECONDS)) as client:
        if not client.count(prefix):
            raise CheckFailed("there is no such queue", hint=f"{PROGRAM} inspect queues")
        try:
            for count in QueueAdmin(client, prefix).change(options.action, ids):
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
