"""Commits the writes of a group of scripts, on condition that the keys they read are unchanged."""

from collections.abc import Callable
from typing import Final

from ....client.raw import Fields, error_of
from ....errors import Conflict, RequestError
from ....limits import BATCH_OPS_MAX, GROUP_OPS_MAX
from ..cluster.backend import Backend
from ..cluster.deadline import Deadline
from ..commands.databases import MISSING_KEY
from ..commands.error_replies import partly_done
from ..commands.plans import Plan, guarded, ok
from ..resp.replies import OK, Reply, Status
from .barrier import WriteBarrier
from .messages import Changes, Finished
from .transactions import Transaction

CONFLICT: Final = Status(b"CONFLICT")
_GUARDS: Final = 2
"""The groups around the writes of a commit, which count as operations."""
_NO_CHANGE: Final = [{"op": "delete", "key": MISSING_KEY}]
"""Turns a commit into a write. Only a write under a barrier tolerates expired listed keys."""


async def commit_group(
    backend: Backend,
    group: list[Transaction],
    finished: Finished,
    read_count: int,
    barrier: WriteBarrier,
) -> Reply:
    """Send the writes. Return OK, ``CONFLICT``, an error, or None if a watch has failed."""
    first, changes = group[0], finished.changes
    if not finished.replies:
        return CONFLICT
    # What was read in one request, after all of the group had arrived, needs no check.
    if not changes.writes and not first.conditions and read_count <= 1:
        return OK
    for transaction, has_written in zip(group, finished.have_written, strict=True):
        transaction.has_written = has_written
        transaction.is_committing = bool(changes.writes)
    may_split = changes.revisions is not None and len(group) == 1 and not first.conditions
    writers = [
        caller for member in group if member.has_written for caller in member.deadline.callers
    ]
    backend.job_writes.note_scripts((*dict.fromkeys(writers),), changes.writes)
    deadline = backend.new_deadline()
    if changes.writes:
        deadline = Deadline.shared([member.deadline for member in group])
    if may_split and _is_too_large(changes):
        return await _send_in_chunks(backend, changes, barrier, deadline, first.stop_timer)
    return await _send_changes(backend, first.conditions, changes, barrier, deadline)


def _is_too_large(changes: Changes) -> bool:
    """Return whether changes have more operations than a request."""
    size = len(changes.conditions) + len(changes.ranges) + len(changes.writes) + _GUARDS
    return size > GROUP_OPS_MAX


async def _send_changes(
    backend: Backend,
    watches: list[Fields],
    changes: Changes,
    barrier: WriteBarrier,
    deadline: Deadline,
) -> Reply:
    """Commit. Return OK, ``CONFLICT``, an error, or None if one of the ``watches`` has failed."""
    writes = changes.writes
    if changes.ranges and barrier.number is not None:
        writes = writes or _NO_CHANGE
    conditions = changes.conditions + changes.ranges
    return await _send(backend, watches, conditions, writes, barrier, deadline)


async def _send_in_chunks(
    backend: Backend,
    changes: Changes,
    barrier: WriteBarrier,
    deadline: Deadline,
    on_begun: Callable[[], None],
) -> Reply:
    """Delete the keys that were not written meanwhile. Each chunk has a full timeout."""
    deletions = [
        {**write, "if_mod_rev": revision}
        for write, revision in zip(changes.writes, changes.revisions or (), strict=True)
    ]
    # The first chunk is a group, so that a key that was written meanwhile does not fail it.
    first = [{"op": "group", "do": deletions[:BATCH_OPS_MAX]}]
    outcome = await _send(backend, [], changes.conditions, first, barrier, deadline)
    if outcome is not OK:
        return outcome
    on_begun()
    for start in range(BATCH_OPS_MAX, len(deletions), BATCH_OPS_MAX):
        try:
            chunk = deletions[start : start + BATCH_OPS_MAX]
            await backend.request({"op": "group", "do": chunk}, deadline)
        except RequestError as error:
            if error.applied != "yes":  # The results are not needed.
                return partly_done("some keys", error)
    return OK


async def _send(
    backend: Backend,
    watches: list[Fields],
    conditions: list[Fields],
    writes: list[Fields],
    barrier: WriteBarrier,
    deadline: Deadline,
) -> Reply:
    if not watches and barrier.number is None and (write := _as_one_set(conditions, writes)):
        [result] = await backend.execute([write], deadline)
        if result["ok"] or result["error"] == Conflict.code:
            return OK if result["ok"] else CONFLICT
        raise error_of(result)
    plan = guarded(conditions, Plan(writes, ok), CONFLICT)
    if watches:
        plan = guarded(watches, plan, None)
    if barrier.number is not None and writes:  # The barrier may be blocking the write queue.
        fields: Fields = {"op": "group", "do": plan.operations, "hold": barrier.number}
        if any("end" in check for check in conditions):
            fields["hold_index"] = barrier.index
        results = (await backend.request(fields, deadline))["results"]
        barrier.number = None
    else:
        results = await backend.execute(plan.operations, deadline)
    guards = [*results, *results[0].get("results", ())] if watches else results
    for result in guards:
        if not result["ok"]:
            raise error_of(result)
    return plan.answer(results)


def _as_one_set(conditions: list[Fields], writes: list[Fields]) -> Fields | None:
    """Return a conditional ``set``, if that is the whole commit. It costs the nodes much less."""
    if len(writes) != 1 or len(conditions) != 1:
        return None
    write, check = writes[0], conditions[0]
    if write["op"] != "set" or check["key"] != write["key"]:
        return None
    if check["field"] == "mod_rev":
        return {**write, "if_mod_rev": check["to"]}
    return {**write, "if_mod_rev": 0} if check["field"] == "exists" and not check["to"] else None
