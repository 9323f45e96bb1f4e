"""Writes many keys in chunks, if ``MSET``, ``DEL`` or ``EXEC`` is too large to be atomic.

That needs ``gateway.large_transactions: split``, except for ``DEL`` on a full disk.

Libraries use ``MULTI`` only to save round trips. An operation that sets, deletes or expires a key
without a condition depends on no other key. So the operations are regrouped, and all operations on
one key share a request: the replies stay the same, and no key is left without its time to live.
"""

import asyncio
import heapq
from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftcache.client.raw import Operation, Result
from raftcache.errors import Forbidden, NoSpace, OutcomeUnknown, OverQuota, RequestError, TooLarge
from raftcache.gateway.redis.backend.backend import OPERATIONS_MAX, Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.nodes import Nodes
from raftcache.gateway.redis.backend.reservations import Reservation
from raftcache.gateway.redis.commands.effects import bytes_of, keys_of, only_sets
from raftcache.gateway.redis.commands.error_replies import partly_done, reply_of
from raftcache.gateway.redis.commands.plans import Plan, Results
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError
from raftcache.limits import BATCH_OPS_MAX, GROUP_OPS_MAX, TTL_MS_MAX
from raftcache.status import Status

from . import atomic
from .key_chunks import KeyChunks
from .large_transactions import CHUNK_BYTES_MAX

SPLIT_CAUSES: Final = (TooLarge, OverQuota, *atomic.NO_TRANSACTIONS)
"""After these refusals of an atomic attempt, a bulk call may run key by key."""

_WAYS_OUT: Final = (
    "If the call need not be atomic, send smaller commands in a pipeline without a transaction, or"
    " set `gateway.large_transactions: split`"
)
_NO_EFFECT: Final[Result] = {"ok": True, "deleted": False, "changed": False}


async def write_all_or_none(backend: Backend, plan: Plan, context: CommandContext) -> Reply:
    """Execute ``MSETNX``, which is never chunked by key."""
    with backend.reservations.reserve(dict.fromkeys(keys_of(plan.operations)), context):
        return plan.answer(await atomic.execute(backend, plan.operations, context))


async def write_keys(
    nodes: Nodes, plan: Plan, context: CommandContext, *, may_split: bool
) -> Reply:
    """Execute ``MSET`` or ``DEL``. If a key occurs twice, only its last operation is sent."""
    backend = nodes.backend
    pending = {operation["key"]: (operation,) for operation in plan.operations}
    plan = Plan([operation for [operation] in pending.values()], plan.reply)
    with backend.reservations.reserve(pending, context) as reservation:
        try:
            return plan.answer(await atomic.execute(backend, plan.operations, context))
        except SPLIT_CAUSES as error:
            deletes = plan.operations[0]["op"] == "delete"
            if not may_split and not (deletes and await _is_disk_full(nodes, error)):
                if len(pending) == 1 or isinstance(error, (Forbidden, NoSpace)):
                    raise  # Smaller writes would fail too.
                return reply_with_ways_out(error)
            if not _may_succeed_in_chunks(pending, error):
                raise
        reservation.replace(pending)  # The attempt has reserved the whole database.
        return plan.answer(await _write_in_chunks(backend, plan.operations, reservation, context))


def reply_with_ways_out(refusal: RequestError, conditions: str = "") -> ReplyError:
    """Return the reply of a bulk call that can't be atomic, and say how it can run key by key."""
    if not isinstance(refusal, OverQuota):
        return ReplyError(f"ERR {refusal}. {_WAYS_OUT}{conditions}")
    if "eviction" in refusal.extra:  # Otherwise its size is not the problem.
        advice = refusal.extra.get("advice"), _WAYS_OUT, "Both need keys that can be evicted"
        refusal.extra["advice"] = ". ".join(filter(None, advice))
    return reply_of(refusal, writes=True)


async def _is_disk_full(nodes: Nodes, refusal: RequestError) -> bool:
    """Return whether the leader lacks disk space, so that deleting keys must not be refused."""
    if isinstance(refusal, NoSpace):
        return True
    statuses = map(Status.of, await nodes.try_to_ask("status", {}, of_all=True) or [])
    return any(each.role == "leader" and each.disk and each.disk.is_short for each in statuses)


def _may_succeed_in_chunks(
    keys: Mapping[bytes, Sequence[Operation]], refusal: RequestError
) -> bool:
    """Return whether a write that was refused as a whole may succeed in chunks.

    In a full cache, that requires evictable keys, so that later chunks can evict the keys of
    earlier chunks.
    """
    if not isinstance(refusal, OverQuota):
        return True
    policy: str = refusal.extra.get("eviction", "none")
    protected = tuple(map(str.encode, refusal.extra.get("never_evict", ())))
    if policy == "none" or any(key.startswith(protected) for key in keys):
        return False
    return policy.startswith("allkeys") or all(
        last["op"] == "delete" or last.get("ttl_ms") is not None for *_, last in keys.values()
    )


async def _write_in_chunks(
    backend: Backend, operations: list[Operation], reservation: Reservation, context: CommandContext
) -> Results:
    # Nodes execute a batch of only `set` twice as fast, up to this size.
    operations_max = OPERATIONS_MAX if only_sets(operations) else BATCH_OPS_MAX
    chunks = KeyChunks(backend, context, reservation, operations_max, CHUNK_BYTES_MAX)
    results: dict[bytes, Results] = {}
    try:
        while done := await chunks.execute_next():
            results |= done
    except RequestError as error:
        count = chunks.done_count + (0 if error.applied == "no" else chunks.sent_count)
        if not 0 < count < len(operations):
            raise
        what = f"the first {count} keys" if reservation.is_in_order else "some keys"
        raise partly_done(what, error) from error
    return [results[operation["key"]][0] for operation in operations]


class SplitTransaction:
    """Executes a transaction of writes key by key, because it can't be executed atomically.

    :meth:`add` collects the commands, and :meth:`run` executes them.
    """

    def __init__(self) -> None:
        self._keys: dict[bytes, list[Operation]] = {}
        self._positions: dict[bytes, list[int]] = {}
        """For each operation in ``_keys``, the position of its command."""
        self._replies: list[Any] = []
        """``OK``, or a count that the results add to. Plans take too much memory to be kept."""
        self._without_operations: dict[int, Plan] = {}

    async def add(self, plan: Plan) -> bool:
        """Add the next command; return False if it must not be chunked."""
        position = len(self._replies)
        if not all(map(_is_unconditional, plan.operations)):
            return False
        if not plan.operations:
            self._without_operations[position] = plan
        self._replies.append(plan.reply([_NO_EFFECT]) if plan.operations else None)
        for number, operation in enumerate(plan.operations, 1):
            if not number % BATCH_OPS_MAX:
                await asyncio.sleep(0)  # Other connections have their turn.
            earlier = self._keys.setdefault(operation["key"], [])
            if earlier and _merge(earlier[-1], operation):
                self._replies[position] = 1
                continue
            earlier.append(operation)
            self._positions.setdefault(operation["key"], []).append(position)
            if len(earlier) > GROUP_OPS_MAX:
                return False
        return True

    def may_succeed_after(self, refusal: RequestError) -> bool:
        """Return whether chunks may succeed after the atomic attempt failed with this error."""
        return _may_succeed_in_chunks(self._keys, refusal)

    async def run(
        self, backend: Backend, reservation: Reservation, context: CommandContext
    ) -> Reply:
        """Execute the commands, and return the reply of ``EXEC``."""
        keys = self._keys
        # The largest repeated key goes first: if it exceeds a request, nothing is written.
        repeated = (key for key, operations in keys.items() if len(operations) > 1)
        reservation.replace(keys, heapq.nlargest(1, repeated, lambda key: bytes_of(keys[key])))
        chunks = KeyChunks(backend, context, reservation, OPERATIONS_MAX, CHUNK_BYTES_MAX)
        try:
            while done := await chunks.execute_next():
                for key, results in done.items():
                    self._count(self._positions.pop(key), results)
        except RequestError as error:
            if not chunks.done_count and error.applied == "no":
                return reply_of(error, writes=True)
            return partly_done("some keys", error)
        for position, plan in self._without_operations.items():
            self._replies[position] = plan.answer([])
        return self._replies

    def _count(self, positions: list[int], results: Results) -> None:
        for position, result in zip(positions, results, strict=True):
            if not result["ok"]:  # The other operations were applied.
                raise OutcomeUnknown(result["message"])
            if self._replies[position] is not OK:
                self._replies[position] += result.get("deleted") or result.get("changed", 0)


def _is_unconditional(operation: Operation) -> bool:
    if operation["op"] == "set_deadline":  # `PERSIST` has `if_ttl` only for its reply.
        return operation["ttl_ms"] is None or not ("if_ttl" in operation or "only" in operation)
    return operation["op"] in ("set", "delete")


def _merge(write: Operation, ending: Operation) -> bool:
    """Merge an ``EXPIRE`` into the preceding ``SET``, and return whether that was possible.

    The nodes then execute one write instead of two.
    """
    is_plain = write["op"] == "set" and "keep_ttl" not in write and "unix_ms" not in ending
    if is_plain and ending["op"] == "set_deadline" and 0 < (ending["ttl_ms"] or 0) <= TTL_MS_MAX:
        write["ttl_ms"] = ending["ttl_ms"]
        return True
    return False
