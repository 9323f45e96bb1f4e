"""Repeats a ``SET NX`` whose key has expired before the reply, so that no lock has two holders.

A time to live counts from the stamp of its log entry, which may commit only after an outage.
"""

import asyncio
from collections.abc import Iterator
from time import monotonic
from typing import Final

from raftcache.client.raw import Operation
from raftcache.errors import RequestError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.batches import failure_of
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.effects import keys_of, prefixes_of
from raftcache.gateway.redis.commands.plans import Plan, Results, condition

LATE_SECONDS: Final = 1.0
"""Faster replies are not checked, because a very short time to live ends during any commit."""


async def repeat(
    backend: Backend, plans: list[Plan], results: Results, context: CommandContext
) -> None:
    """Acquire the expired locks among the plans of a request again, and replace their results."""

    async def update(plan: Plan, own: slice) -> None:
        results[own] = await _current_results(backend, plan, results[own], context)

    await asyncio.gather(*(update(plan, own) for plan, own in _repeatable(plans, len(results))))


def _repeatable(plans: list[Plan], end: int) -> Iterator[tuple[Plan, slice]]:
    """Yield the plans of locks, with their positions in the results, which end at ``end``.

    A plan is left out if a later plan changes its key, because repeating it would reorder them.
    """
    changed: set[bytes] = set()
    flushed: tuple[bytes, ...] = ()
    for plan in reversed(plans):
        start = end - len(plan.operations)
        if plan.lock_ms:
            key = next(keys_of(plan.operations))
            if key not in changed and not key.startswith(flushed):
                yield plan, slice(start, end)
        elif plan.writes:
            changed.update(keys_of(plan.operations))
            flushed += prefixes_of(plan.operations)
        end = start


async def _current_results(
    backend: Backend, plan: Plan, results: Results, context: CommandContext
) -> Results:
    """Return the results of a lock's plan, after repeating it if the lock has expired."""
    sent_at = context.started_at
    while (revision := _created_at(results)) and monotonic() - sent_at >= plan.lock_ms / 1_000:
        try:
            if context.is_abandoned or await _exists(backend, plan, revision, context):
                break
        except RequestError as error:
            return [failure_of(error) | {"applied": "yes"}] * len(results)
        sent_at = monotonic()
        try:
            results = await backend.execute(plan.operations, context)
        except RequestError as error:
            return [failure_of(error)] * len(results)
        if not backend.quorum.has_failed_since(sent_at):  # A slow cluster must not cause a loop.
            break
    return results


def _created_at(results: Results) -> int:
    """Return the revision at which ``SET NX`` has created its key, or 0 if it has not."""
    group = results[-1]
    return (group.get("succeeded") and group["results"][0].get("mod_rev")) or 0


async def _exists(backend: Backend, plan: Plan, revision: int, context: CommandContext) -> bool:
    """Return whether the key that a plan has created still exists, as after a short outage."""
    is_same = condition(next(keys_of(plan.operations)), "create_rev", revision)
    check: Operation = {"op": "group", "compare": [is_same], "do": []}
    return (await backend.request(check, context))["succeeded"]
