"""Delivers fewer entries if a delivery has exceeded the memory, a limit or its client's timeout.

``XREADGROUP`` without ``COUNT`` asks for the whole backlog. Only consumers can shrink the backlog,
so a retry of the same delivery would never succeed. The other entries are left for the next poll.
"""

from collections.abc import Awaitable, Hashable
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.errors import Overloaded, OverQuota, TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.chunking import atomic
from raftcache.gateway.redis.chunking.soft_limits import REDUCED_REPLY_BYTES, soft_limit_for
from raftcache.gateway.redis.commands.effects import delivery_of, flattened, takes_new_entries
from raftcache.gateway.redis.commands.error_replies import ReplySizeError
from raftcache.gateway.redis.commands.plans import Results
from raftcache.gateway.redis.jobs.callers import Caller
from raftcache.store.collections.actions import AutoClaim, Deliver

from .busy_keys import BusyKeys

COUNTS: Final = (1_000, 10)
"""The counts to try after a refusal, in this order."""
REMEMBERED_SECONDS: Final = 60.0


def group_of(delivery: Operation) -> tuple[bytes, bytes]:
    """Return the key and the consumer group of a delivery."""
    return delivery["key"], delivery_of(delivery).group


class SmallerDeliveries:
    """Remembers the backlogs that were too large, because each attempt locks the database."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._too_large = BusyKeys(REMEMBERED_SECONDS)

    def note_result(self, delivery: Operation, result: Result) -> None:
        """Keep the deliveries from a backlog small, from its first reduction until its end."""
        action = delivery["action"]
        has_more = bool(
            result.get("cursor") if type(action) is AutoClaim else result.get("remaining")
        )
        is_reduced = (
            has_more and type(action) is Deliver and result["count"] not in (0, action.limit)
        )
        if is_reduced or self._was_too_large(delivery):
            self._too_large.remember(_backlog_of(delivery), has_more)

    async def write(
        self,
        operations: list[Operation],
        context: CommandContext,
        caller: Caller,
        *,
        may_end_early: bool = True,
    ) -> Results:
        """Execute the write of a poll. Only its smallest version waits for space.

        With ``may_end_early``, the remaining operations are skipped once the reply is full.
        """
        deliveries = list(filter(is_delivery, flattened(operations)))
        soft_limit = soft_limit_for(len(deliveries))
        if any(map(self._was_too_large, deliveries)):
            operations, soft_limit = _limited(operations, COUNTS[0]), REDUCED_REPLY_BYTES
        execute = partial(
            atomic.execute,
            self._backend,
            context=context,
            caller=caller,
            soft_limit=soft_limit if may_end_early else None,
        )
        try:
            for count in COUNTS:
                if (smaller := _limited(operations, count)) == operations:
                    continue
                if results := await _unless_refused(execute(operations), context):
                    return results
                self._remember(deliveries)
                operations = smaller
            return await execute(operations)
        finally:
            if caller.has_given_up:
                self._remember(deliveries)

    def _remember(self, deliveries: list[Operation]) -> None:
        for delivery in deliveries:
            self._too_large.remember(_backlog_of(delivery), 1)

    def _was_too_large(self, delivery: Operation) -> bool:
        return self._too_large.length_of(_backlog_of(delivery)) > 0


async def _unless_refused(write: Awaitable[Results], context: CommandContext) -> Results | None:
    """Return the results of a write, or None if it was refused for its size."""
    policy = context.waits
    context.waits = replace(policy, for_space=False)
    try:
        return await write
    except ReplySizeError:
        return None
    except (Overloaded, OverQuota, TooLarge) as error:
        if error.applied != "no":
            raise
        return None
    finally:
        context.waits = policy


def is_delivery(operation: Operation) -> bool:
    """Return whether an operation is the write of ``XREADGROUP`` or ``XAUTOCLAIM``."""
    return isinstance(operation.get("action"), Deliver | AutoClaim)


def _backlog_of(delivery: Operation) -> Hashable:
    """Identify the new entries of a group, or the pending entries that a consumer asks for."""
    if takes_new_entries(delivery):
        return group_of(delivery)
    action = delivery_of(delivery)
    return group_of(delivery), action.consumer, type(action)


def _limited(operations: list[Operation], count: int) -> list[Operation]:
    """Return operations that deliver at most ``count`` entries from each stream."""

    def limited(operation: Operation) -> Operation:
        if "do" in operation:
            return operation | {"do": _limited(operation["do"], count)}
        if not is_delivery(operation):
            return operation
        action = delivery_of(operation)
        return operation | {"action": replace(action, limit=min(action.limit or count, count))}

    return list(map(limited, operations))
