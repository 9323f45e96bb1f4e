"""Classifies writes as coming from workers or from producers, which matters when memory is full.

The nodes refuse producers first, and keep a reserve for workers (``node.memory.job_reserve``). They
can't tell the two apart, for two reasons. A request merges the commands of many connections. And a
scheduler that has just removed a due job pushes it with the same command as a producer.

Once the nodes have refused a write, the gateway therefore labels each write to a job database with
its kind. A merged request may not use the reserve. If it is refused, it is split and retried, as
after any refusal.

When the reserve is used up, a worker's write that records a popped job waits for memory, because an
error would lose the job. Such a write adds a failed job for a retry, pushes a due job, or changes a
known key of a job system. Any other write is refused: an application that pops and writes on one
connection could otherwise wait for itself.
"""

import re
from collections.abc import Iterator
from typing import Final

from ....client.raw import Fields
from ....errors import Overloaded, OverQuota, RequestError
from ....operations import JobWrite
from ....store.collections import actions
from ..commands.effects import SMALL_OPERATIONS, flattened
from .deadline import Caller, Callers

_QUEUE_TYPES: Final = ("list", "zset")
_REMOVALS: Final = (actions.Pop, actions.Remove, actions.RemoveEqual, actions.RemoveRange)
_PUSHES: Final = (actions.Push, actions.Insert)

_WORKER_KEYS: Final = re.compile(rb"unacked_index$|/rq:worker:|/huey\.schedule\.")
"""Only the workers of Celery, RQ and Huey write these keys, also on connections that never pop."""
_POPPED_JOB_KEYS: Final = re.compile(rb"/rq:|/huey\.|/bull:|:(active|stalled)$|:__acks__\.|\.msgs$")
"""Where RQ, Huey, BullMQ and Dramatiq record popped jobs. BullMQ and Dramatiq allow any prefix."""
_REGISTRATION_KEYS: Final = re.compile(rb"_kombu\.binding|unacked_mutex$|:__heartbeats__$")
"""A new worker of Celery or Dramatiq must write these keys before it can take its first job."""

# Huey's workers move delayed tasks into a sorted set, where they need up to four times the memory.
# Its scheduler moves them back. Each must leave room for the other, or both would wait forever.
_HUEY_TASKS: Final = re.compile(rb"/huey\.(schedule|redis)\.")
_DRAMATIQ_MESSAGES: Final = re.compile(rb"\.msgs$")
"""Dramatiq's workers write due jobs, failed jobs and new jobs to this hash in the same way."""
MOVE_RETRIES: Final = 10
"""After this many retries, a write that may move a job may use the whole reserve."""

_FAILED_JOB: Final = re.compile(
    rb'"failed_at":[\d.]+,"retry_count":|"retries": [1-9]\d*, "timelimit": '
)
"""Matches a failed job that Sidekiq or Celery sends again, on any connection of a pool."""

_CELERY_PARENT: Final = b'"parent_id": "'
"""Marks a Celery task that another task has sent, such as a retry or a step of a chain."""

# Dramatiq uses any connection of a pool, but each of its scripts names the process.
_DRAMATIQ_HEARTBEATS: Final = b":__heartbeats__"
"""The suffix of the sorted set to which each Dramatiq script adds its process ID."""
_DRAMATIQ_ACKS: Final = re.compile(rb":__acks__\.([^.]{1,64})\.")
"""Matches the key of the jobs that a Dramatiq process has taken, and captures its ID."""
WORKER_IDS_MAX: Final = 10_000


class JobWrites:
    """Recognizes the workers at one gateway, and classifies writes."""

    def __init__(self) -> None:
        self._worker_ids: dict[bytes, None] = {}
        """The IDs of Dramatiq's workers, the oldest first."""

    def note_workers(self, callers: Callers, operations: list[Fields]) -> None:
        """Mark the callers as workers if the operations take a job from a list or a sorted set."""
        if all(caller.is_worker for caller in callers):
            return
        writes = [*_collection_writes(operations)]
        # A later script may lack the heartbeat: within one millisecond, it changes nothing.
        if len(callers) == 1 and any(map(self._names_worker, writes)):
            callers[0].is_worker = True
        taken = {write["key"] for write in writes if _takes_jobs(write)}
        if not taken:
            return
        self._note_worker_ids(writes)
        added = {write["key"] for write in writes if _pushes(write) or _schedules(write)}
        may_include_producer = bool(added) and len({*callers}) > 1
        # A producer may remove an older copy of its job from the same key.
        if taken - added and not may_include_producer:
            for caller in callers:
                caller.is_worker = True

    def note_scripts(self, callers: Callers, operations: list[Fields]) -> None:
        """Like :meth:`note_workers`, for the writes of scripts, with which schedulers take jobs."""
        self.note_workers(callers, operations)
        workers = [caller for caller in callers if caller.is_worker and not caller.has_due_job]
        if workers and any(map(_takes_due_jobs, _collection_writes(operations))):
            for worker in workers:
                worker.has_due_job = True

    def kind_of(self, callers: Callers, operations: list[Fields]) -> JobWrite:
        """Return the kind of a write, after :meth:`note_workers` has seen it."""
        if len({*callers}) > 1:
            return "merged"
        writes = [*_collection_writes(operations)]
        is_worker = callers[0].is_worker or any(map(self._names_worker, writes))
        if _may_move_job(callers[0], writes):
            return _kind_of_move(callers[0], writes)
        if _requeues_job(callers[0], writes):
            return "worker"
        if pushes := [*filter(_pushes, writes)]:
            if is_worker and any(map(_takes_jobs, writes)):
                return "worker"
            return "follow_up" if is_worker or all(map(_has_parent, pushes)) else "new_job"
        if is_worker or _has_key(writes, _WORKER_KEYS) or _registers_worker(operations):
            return "worker"
        return "delayed_job" if any(map(_schedules, writes)) else "other"

    def kind_of_many(self, callers: Callers, operations: list[Fields]) -> JobWrite:
        """Classify a large transaction by its first and last operations.

        That sample is enough, because such a transaction repeats the same writes for each job.
        """
        if len(operations) == 1:
            operations = operations[0].get("do", operations)
        sample = operations[:SMALL_OPERATIONS] + operations[-SMALL_OPERATIONS:]
        self.note_workers(callers, sample)
        return self.kind_of(callers, sample)

    def on_refused(
        self, callers: Callers, operations: list[Fields], error: OverQuota
    ) -> RequestError:
        """Return the error for a write that the nodes have refused because memory is full.

        If a worker could lose a job that it has taken, the result is ``Overloaded``, which causes a
        retry. Otherwise the result is ``error`` itself.
        """
        caller, writes = callers[0], [*_collection_writes(operations)]
        kind = self.kind_of(callers, operations)
        may_wait = kind == "worker" or (kind != "merged" and _may_move_job(caller, writes))
        if not (may_wait and _has_taken_job(caller, writes)):
            return error
        caller.lacks_memory = True
        caller.memory_retries += 1
        return Overloaded(str(error), applied="no")

    def on_accepted(self, callers: Callers, operations: list[Fields]) -> None:
        """Record that the writes of these callers no longer wait for memory."""
        for caller in callers:
            caller.memory_retries = 0
        if len({*callers}) == 1 and any(map(_pushes, _collection_writes(operations))):
            callers[0].has_due_job = False

    def _note_worker_ids(self, writes: list[Fields]) -> None:
        for write in writes:
            if match := _DRAMATIQ_ACKS.search(write["key"]):
                self._worker_ids[match[1]] = None
        while len(self._worker_ids) > WORKER_IDS_MAX:
            del self._worker_ids[next(iter(self._worker_ids))]

    def _names_worker(self, write: Fields) -> bool:
        action = write["action"]
        return (
            write["key"].endswith(_DRAMATIQ_HEARTBEATS)
            and isinstance(action, actions.PutScores)
            and action.members[0] in self._worker_ids
        )


def _collection_writes(operations: list[Fields]) -> Iterator[Fields]:
    return (operation for operation in flattened(operations) if operation["op"] == "collection")


def _has_key(writes: list[Fields], pattern: re.Pattern[bytes]) -> bool:
    return any(pattern.search(write["key"]) for write in writes)


def _has_taken_job(caller: Caller, writes: list[Fields]) -> bool:
    return (
        _has_key(writes, _WORKER_KEYS)
        or (caller.is_worker and _has_key(writes, _POPPED_JOB_KEYS))
        or _requeues_job(caller, writes)
    )


def _registers_worker(operations: list[Fields]) -> bool:
    writes = [operation for operation in flattened(operations) if "key" in operation]
    return _has_key(writes, _REGISTRATION_KEYS)


def _requeues_job(caller: Caller, writes: list[Fields]) -> bool:
    """Return whether the writes put back an accepted job, which is due or has failed."""
    pushes_due_job = caller.has_due_job and any(map(_pushes, writes))
    return pushes_due_job or any(map(_adds_failed_job, writes))


def _may_move_job(caller: Caller, writes: list[Fields]) -> bool:
    """Return whether a Huey or Dramatiq worker adds a job, which may be requeued or new."""
    is_of_dramatiq = _has_key(writes, _DRAMATIQ_MESSAGES) and any(map(_pushes, writes))
    return (is_of_dramatiq or _has_key(writes, _HUEY_TASKS)) and _has_taken_job(caller, writes)


def _kind_of_move(caller: Caller, writes: list[Fields]) -> JobWrite:
    if caller.memory_retries >= MOVE_RETRIES:
        return "worker"
    is_into_schedule = _has_key(writes, _WORKER_KEYS)
    return "delayed_job" if is_into_schedule else "follow_up"


def _takes_jobs(write: Fields) -> bool:
    if write["key"].endswith(_DRAMATIQ_HEARTBEATS):  # Producers also remove dead workers there.
        return False
    return write["type"] in _QUEUE_TYPES and isinstance(write["action"], _REMOVALS)


def _takes_due_jobs(write: Fields) -> bool:
    return write["type"] == "zset" and _takes_jobs(write)


def _adds_failed_job(write: Fields) -> bool:
    action = write["action"]
    if isinstance(action, actions.PutScores):
        return bool(_FAILED_JOB.search(action.members[0]))
    return isinstance(action, actions.Push) and bool(_FAILED_JOB.search(action.elements[0]))


def _pushes(write: Fields) -> bool:
    return isinstance(write["action"], _PUSHES)


def _schedules(write: Fields) -> bool:
    """Return whether a write may add an element to a sorted set or a stream."""
    action = write["action"]
    if isinstance(action, actions.PutScores):
        return action.only != "existing"
    return isinstance(action, actions.AddEntry)


def _has_parent(push: Fields) -> bool:
    action = push["action"]
    return isinstance(action, actions.Push) and _CELERY_PARENT in action.elements[0]
