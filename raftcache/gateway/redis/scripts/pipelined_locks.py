"""Applies ``expired_locks`` to a pipelined ``SET NX`` that shares the commit of scripts.

Such a command runs on the scratch copy, which knows no revisions. Only the commit shows at which
revision its key was created, and whether a script has changed that key afterwards.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable

from raftcache.client.raw import Operation
from raftcache.gateway.redis.backend import expired_locks
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.effects import keys_of
from raftcache.gateway.redis.commands.plans import Plan, Results

from .transactions import ScriptOutcome, ScriptTransaction


def note_revisions(
    group: list[ScriptTransaction], writes: list[Operation], results: Results
) -> None:
    """Set the ``lock_revision`` of each lock that a commit has created and not changed further.

    Repeating a lock that a later command has changed or released would reorder the two commands.
    """
    locks = {
        next(keys_of(plan.operations)): (member, plan.operations[-1]["do"])
        for member in group
        if member.has_written and (plan := _lock_plan(member))
    }
    if not locks:
        return
    positions = defaultdict(list)
    for position, write in enumerate(writes):
        for key in keys_of([write]):
            positions[key].append(position)
    for key, (member, own_writes) in locks.items():
        last = positions[key][-len(own_writes) :]
        if _effect(writes[position] for position in last) == _effect(own_writes):
            member.lock_revision = results[last[0]].get("mod_rev") or 0


async def repeat_expired(
    backend: Backend,
    transactions: list[ScriptTransaction],
    outcomes: list[ScriptOutcome],
    context: CommandContext,
) -> None:
    """Acquire the expired locks among the transactions again, and replace their outcomes."""
    if not expired_locks.is_late(context):
        return

    async def update(position: int, transaction: ScriptTransaction) -> None:
        if (plan := _lock_plan(transaction)) and isinstance(outcomes[position], list):
            revision = transaction.lock_revision
            if results := await expired_locks.repeat_one(backend, plan, revision, context):
                outcomes[position] = [transaction.steps[0].reply_to(results)]

    await asyncio.gather(*map(update, range(len(outcomes)), transactions))


def _lock_plan(transaction: ScriptTransaction) -> Plan | None:
    """Return the plan of a transaction that is a lone ``SET NX`` with a time to live."""
    plan = transaction.steps[0].plan
    return plan if plan is not None and plan.lock_ms and len(transaction.steps) == 1 else None


def _effect(writes: Iterable[Operation]) -> list[tuple[object, ...]]:
    """Return the values and expiry times that writes give to their key, for a comparison."""
    return [
        (write["op"], write.get("value"), write.get("unix_ms") or write.get("ttl_ms"))
        for write in writes
    ]
