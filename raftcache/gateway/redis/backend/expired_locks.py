"""Repeats a ``SET NX`` whose key has expired before the reply, so that no lock has two holders.

A time to live counts from the stamp of its log entry, which may commit only after an outage.
"""

import asyncio
from collections.abc import Iterator
from time import monotonic
from typing import Final

from raftcache.client.raw import Condition, Operation
from raftcache.errors import RequestError
from raftcache.gateway.redis.commands.effects import keys_of, prefixes_of
from raftcache.gateway.redis.commands.plans import Plan, Results, condition

from .backend import Backend
from .batches import failure_of
from .command_queue import Lane
from .context import CommandContext

LATE_SECONDS: Final = 1.0
"""Faster replies are not checked, because a very short time to live ends during any commit."""


def is_late(context: CommandContext) -> bool:
    """Return whether commands have waited for so long that their locks may need a check."""
    return monotonic() - context.started_at > LATE_SECONDS


async def repeat(
    backend: Backend, plans: list[Plan], results: Results, context: CommandContext
) -> None:
    """Acquire the expired locks among the plans of a request again, and replace their results."""

    async def update(plan: Plan, own: slice) -> None:
        if new := await repeat_one(backend, plan, _created_at(results[own]), context):
            results[own] = new

    await asyncio.gather(*(update(plan, own) for plan, own in _repeatable(plans, results)))


async def repeat_one(
    backend: Backend, plan: Plan, revision: int, context: CommandContext
) -> Results | None:
    """Acquire a lock again if the key that its plan has created at ``revision`` has expired.

    Return the new results of the plan, or None if its first results still hold.
    """
    results = None
    sent_at = context.started_at
    while revision and monotonic() - sent_at >= plan.lock_ms / 1_000:
        try:
            if context.is_abandoned or await _exists(backend, plan, revision, context):
                break
        except RequestError as error:
            return [failure_of(error) | {"applied": "yes"}] * len(plan.operations)
        sent_at = monotonic()
        try:
            results = await backend.execute(plan.operations, context)
        except RequestError as error:
            return [failure_of(error)] * len(plan.operations)
        if not backend.quorum.has_failed_since(sent_at):  # A slow cluster must not cause a loop.
            break
        revision = _created_at(results)
    return results


def _repeatable(plans: list[Plan], results: Results) -> Iterator[tuple[Plan, slice]]:
    """Yield the plans of locks, with their positions in the results.

    A plan is left out if a later plan changes its key, because repeating it would reorder them.
    """
    changed: set[bytes] = set()
    flushed: tuple[bytes, ...] = ()
    end = len(results)
    for plan in reversed(plans):
        start = end - len(plan.operations)
        if plan.lock_ms:
            key = next(keys_of(plan.operations))
            if key not in changed and not key.startswith(flushed):
                yield plan, slice(start, end)
        elif plan.writes:
            changed.update(keys_of(_executed_writes(plan, results[start:end])))
            flushed += prefixes_of(plan.operations)
        end = start


def _executed_writes(plan: Plan, results: Results) -> list[Operation]:
    """Return the operations of a plan, without reads of old values and failed conditions."""
    pairs = zip(plan.operations, results, strict=True)
    return [one for one, result in pairs if one["op"] != "get" and result.get("succeeded", True)]


def _created_at(results: Results) -> int:
    """Return the revision at which ``SET NX`` has created its key, or 0 if it has not."""
    group = results[-1]
    return (group.get("succeeded") and group["results"][0].get("mod_rev")) or 0


async def _exists(backend: Backend, plan: Plan, revision: int, context: CommandContext) -> bool:
    """Return whether the key that a plan has created still exists, as after a short outage.

    The key can be older than ``revision``: if a script has deleted it just before, their shared
    commit only overwrites it.
    """
    key = next(keys_of(plan.operations))
    is_not_newer: Condition = {"key": key, "field": "create_rev", "cmp": "<", "to": revision + 1}
    conditions = [condition(key, "exists", True), is_not_newer]
    check: Operation = {"op": "group", "compare": conditions, "do": []}
    # After a stall, thousands of locks are late at once. Their checks can share a request,
    # unlike other groups of reads, because they return no data that could fill its reply.
    [result] = await backend.execute([check], context, Lane.READS)
    return result["succeeded"]
