"""Commits the writes of a group of scripts, on condition that the keys they read are unchanged."""

from typing import Final

from raftcache.client.raw import Condition, Operation, error_of
from raftcache.errors import Conflict, TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.chunking.large_transactions import fits_one_request
from raftcache.gateway.redis.commands.plans import Plan, Results, guarded
from raftcache.gateway.redis.resp.replies import OK, Reply, Status

from . import pipelined_locks
from .barrier import WriteBarrier
from .messages import Finished, Script, restore_actions
from .transactions import ScriptTransaction

CONFLICT: Final = Status(b"CONFLICT")


async def commit_group(
    backend: Backend,
    group: list[ScriptTransaction],
    finished: Finished,
    read_count: int,
    barrier: WriteBarrier,
) -> Reply:
    """Commit the writes of a group of scripts.

    Return OK, an error reply, ``CONFLICT`` if a key that the scripts read has changed, or None if a
    key under the client's ``WATCH`` has changed.

    Raises:
        MustWaitError: A lock or a reservation delays the writes. Nothing was changed.
        RequestError: The commit has failed, or is too large for one request.
    """
    first, changes = group[0], finished.changes
    if not finished.replies:
        return CONFLICT
    # A single read, made after all transactions of the group arrived, needs no validation.
    if not changes.writes and not first.conditions and read_count <= 1:
        return OK
    restore_actions(changes.writes)
    for transaction, has_written in zip(group, finished.have_written, strict=True):
        transaction.has_written = has_written
    if first.refusal is None and not fits_one_request(changes.writes):
        raise TooLarge("the writes are too much work for one request", applied="no")
    for transaction in group:
        transaction.is_committing = bool(changes.writes)
    _note_workers(backend, [member for member in group if member.has_written], changes.writes)
    context = backend.new_context()
    if changes.writes:
        context = CommandContext.shared([member.context for member in group])
        context.waits = context.waits.without_blocking_others()
    conditions = changes.conditions + changes.ranges

    def note_results(results: Results) -> Reply:
        pipelined_locks.note_revisions(group, changes.writes, results)
        return OK

    commit = Plan(changes.writes, note_results)
    return await _send(backend, first.conditions, conditions, commit, barrier, context)


def _note_workers(
    backend: Backend, writers: list[ScriptTransaction], writes: list[Operation]
) -> None:
    callers = [caller for writer in writers for caller in writer.context.callers]
    backend.job_writes.note_workers(tuple(dict.fromkeys(callers)), writes)
    scripts = []
    for writer in writers:
        for caller in writer.context.callers:
            for step in writer.steps:
                if isinstance(step.task, Script):
                    backend.job_writes.note_script(caller, step.task.arguments)
                    scripts.append((caller, step.task.keys))
    if len(callers) > 1:
        backend.job_writes.connected.note_scripts(scripts, writes)


async def _send(
    backend: Backend,
    watches: list[Condition],
    conditions: list[Condition],
    commit: Plan,
    barrier: WriteBarrier,
    context: CommandContext,
) -> Reply:
    writes = commit.operations
    if not watches and barrier.number is None and (write := _as_one_set(conditions, writes)):
        [result] = await backend.execute([write], context)
        if result["ok"] or result["error"] == Conflict.code:
            return commit.reply([result]) if result["ok"] else CONFLICT
        raise error_of(result)
    plan = guarded(conditions, commit, CONFLICT)
    if watches:
        plan = guarded(watches, plan, None)
    if barrier.number is not None and writes:  # The barrier may be blocking the write queue.
        fields: Operation = {"op": "group", "do": plan.operations, "hold": barrier.number}
        results = (await backend.request(fields, context))["results"]
        barrier.number = None
    else:
        results = await backend.execute(plan.operations, context)
    guards = [*results, *results[0].get("results", ())] if watches else results
    for result in guards:
        if not result["ok"]:
            raise error_of(result)
    return plan.answer(results)


def _as_one_set(conditions: list[Condition], writes: list[Operation]) -> Operation | None:
    """Convert a commit to a single conditional ``set``, or return None if that is impossible.

    The nodes execute a ``set`` much faster than a group.
    """
    if len(writes) != 1 or len(conditions) != 1:
        return None
    write, check = writes[0], conditions[0]
    if write["op"] != "set" or check["key"] != write["key"]:
        return None
    if check["field"] == "mod_rev":
        return {**write, "if_mod_rev": int(check["to"])}
    return {**write, "if_mod_rev": 0} if check["field"] == "exists" and not check["to"] else None
