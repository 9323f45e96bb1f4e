"""Executes ``XREADGROUP`` and ``XAUTOCLAIM`` so that an idle consumer writes nothing to the log.

A poll first reads a preview of its write. If the write would change nothing, the preview is its
result. A group that had entries left after its last delivery at this gateway needs no preview.
"""

from collections.abc import Callable, Iterator
from functools import partial
from math import inf
from typing import Final, TypeAlias

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.errors import RequestError, TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.chunking.element_writes import small_pop_count
from raftcache.gateway.redis.chunking.key_reads import read_in_parts
from raftcache.gateway.redis.chunking.large_transactions import fits_one_request
from raftcache.gateway.redis.commands.consumer_groups.plans import operation_on
from raftcache.gateway.redis.commands.effects import delivery_of, flattened, takes_new_entries
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.plans import Plan, Results
from raftcache.gateway.redis.links import Link
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, Reply
from raftcache.store.collections.actions import ELEMENTS_MAX, AutoClaim, Deliver, Preview

from .busy_keys import BusyKeys
from .smaller_deliveries import SmallerDeliveries, group_of, is_delivery

_FIRST_ACTIONS: Final = frozenset({Deliver, AutoClaim, Preview})

_IsAwaited: TypeAlias = Callable[[bytes, int], bool]
"""Tells whether earlier consumers will take this many new entries of a stream."""


def is_poll(plan: Plan) -> bool:
    """Return whether a plan on collections belongs to ``XREADGROUP`` or ``XAUTOCLAIM``.

    With several streams, such a plan has a preview for each stream, and then a ``group``.
    """
    return bool(plan.operations) and type(plan.operations[0].get("action")) in _FIRST_ACTIONS


class Polls:
    """The polls of one gateway."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._busy = BusyKeys()
        self._positions = BusyKeys()
        """For each group, the ID up to which it recently had no new entries, as a number."""
        self._smaller = SmallerDeliveries(backend)

    def undelivered(self, key: bytes, group: bytes) -> int:
        """Return how many new entries a consumer group probably has, or 0 if that is unknown."""
        return self._busy.length_of((key, group))

    def has_passed(self, key: bytes, group: bytes, entry_id: bytes) -> bool:
        """Return whether a recent poll has shown that an entry is no longer new for a group."""
        return int.from_bytes(entry_id, "big") <= self._positions.length_of((key, group))

    def _note_position(self, delivery: Operation, result: Result) -> None:
        entry_id = result.get("cursor") if result.get("remaining") else result.get("last_id")
        self._positions.remember(group_of(delivery), int.from_bytes(entry_id or b"", "big"))

    def shared_plan(self, plan: Plan) -> Plan | None:
        """Return a plan for the pipeline, if a poll needs no preview and has a small reply."""
        if len(plan.operations) > 1 or not self._is_busy(plan):
            return None
        limit = delivery_of(plan.operations[0]).limit
        if limit is None or limit > small_pop_count(self._backend.value_bytes):
            return None
        return replace(plan, reply=partial(self._answer, plan))

    def note_worker(self, plan: Plan, link: Link) -> None:
        """Count the client of a poll as a connected worker, even if it gets no entry."""
        for write in _writes_of(plan):
            self._backend.job_writes.connected.note_operation(link.caller, write)

    async def run(self, plan: Plan, context: CommandContext, link: Link) -> Reply:
        """Return the reply of a poll."""
        self.note_worker(plan, link)
        reply = None if self._is_busy(plan) else await self.idle_reply(plan, context)
        return await self._write(plan, context, link) if reply is None else reply

    async def idle_reply(
        self, plan: Plan, context: CommandContext, is_awaited: _IsAwaited | None = None
    ) -> Reply | None:
        """Return the reply of a poll that changes nothing, or None if the poll must write."""
        previews = [preview_of(operation) for operation in plan.operations if "action" in operation]
        try:
            results = await self._read(previews, context)
        except RequestError as error:
            return reply_of(error, writes=False)
        is_valid = all(result["ok"] and not result["unmet"] for result in results)
        if is_valid and plan.writes and _must_write(plan, results, is_awaited):
            return None
        for write, result in zip(_writes_of(plan), results, strict=False):
            if takes_new_entries(write) and not result.get("updated"):
                self._note_position(write, result)
        if len(plan.operations) > len(previews):
            results = [*results, {"ok": True, "succeeded": is_valid, "results": results}]
        return plan.answer(results)

    async def run_first_ready(
        self, plans: list[Plan], context: CommandContext, link: Link
    ) -> Reply:
        """Return the first reply that is not the null array. Each plan polls one stream."""
        if len(plans) == 1:
            return await self.run(plans[0], context, link)
        previews = [preview_of(plan.operations[0]) for plan in plans]
        try:
            results = await self._read(previews, context)
        except RequestError as error:
            return reply_of(error, writes=False)
        for plan, result in in_order_of_writes(plans, results):
            is_ready = result.get("updated")
            reply = await self._write(plan, context, link) if is_ready else plan.answer([result])
            if reply is not NULL_ARRAY:
                return reply
        return NULL_ARRAY

    async def idle_transaction_reply(
        self, plan: Plan, context: CommandContext, link: Link
    ) -> Reply | None:
        """Like :meth:`idle_reply`, for a transaction whose only writes are polls."""
        previews = _with_previews(plan.operations)
        if self._is_busy(plan) or not fits_one_request(previews):
            return None
        for write in filter(is_delivery, flattened(plan.operations)):
            self._backend.job_writes.connected.note_operation(link.caller, write)
        try:
            results = await self._backend.execute_large(previews, context)
        except TooLarge:
            return None
        is_idle = all(
            result["ok"] and not result.get("updated") for _, result in _executed(previews, results)
        )
        return plan.answer(results) if is_idle else None

    async def write_transaction(self, plan: Plan, context: CommandContext, link: Link) -> Results:
        """Execute a transaction whose polls may return fewer entries than they ask for."""
        results = await self._smaller.write(
            plan.operations, context, link.caller, may_end_early=False
        )
        for operation, result in _executed(plan.operations, results):
            if is_delivery(operation):
                self._note_result(operation, result)
        return results

    async def _read(self, previews: list[Operation], context: CommandContext) -> Results:
        first = previews[0]["action"]
        if isinstance(first, Preview) and isinstance(write := first.write, AutoClaim):
            return [await self._preview_claim(previews[0]["key"], write, context)]
        return await read_in_parts(self._backend, previews, context)

    async def _preview_claim(self, key: bytes, claim: AutoClaim, context: CommandContext) -> Result:
        """Search the pending entries in pieces, because one preview examines ``ELEMENTS_MAX``."""
        while True:
            piece = replace(claim, examined_max=min(claim.examined_max, ELEMENTS_MAX))
            [result] = await self._backend.execute([operation_on(key, Preview(piece))], context)
            rest = claim.examined_max - piece.examined_max
            if not rest or result.get("updated") or not result.get("cursor"):
                return result
            claim = replace(claim, start=result["cursor"], examined_max=rest)

    async def _write(self, plan: Plan, context: CommandContext, link: Link) -> Reply:
        operations = plan.operations
        if len(operations) > 1:  # A nested group changes nothing if it exceeds a limit.
            operations = [{"op": "group", "compare": [], "do": operations}]
        try:
            [result] = await self._smaller.write(operations, context, link.caller)
        except RequestError as error:
            return reply_of(error, writes=True)
        return self._answer(plan, result.get("results") or [result] * len(plan.operations))

    def _answer(self, plan: Plan, results: Results) -> Reply:
        """Return the reply of a write, and remember how many entries it has left."""
        delivered = results[-1].get("results") or results
        for operation, result in zip(_writes_of(plan), delivered, strict=False):
            self._note_result(operation, result)
        return plan.answer(results)

    def _note_result(self, operation: Operation, result: Result) -> None:
        if takes_new_entries(operation):
            remaining = result["remaining"] if result.get("count") else 0
            self._busy.remember(group_of(operation), remaining)
            self._note_position(operation, result)
        self._smaller.note_result(operation, result)

    def _is_busy(self, plan: Plan) -> bool:
        return any(
            takes_new_entries(write) and self.undelivered(*group_of(write))
            for write in _writes_of(plan)
        )


def in_order_of_writes(plans: list[Plan], results: Results) -> list[tuple[Plan, Result]]:
    """Pair the plan of each stream with its result, the least recently written stream first."""
    return sorted(zip(plans, results, strict=True), key=lambda pair: pair[1].get("mod_rev") or inf)


def _writes_of(plan: Plan) -> list[Operation]:
    return plan.operations[-1].get("do") or plan.operations


def _must_write(plan: Plan, previews: Results, is_awaited: _IsAwaited | None) -> bool:
    """Return whether the previews show a change that is not left to earlier consumers."""
    return any(
        not (
            is_awaited
            and takes_new_entries(write)
            and is_awaited(write["key"], result["remaining"])
        )
        for write, result in zip(_writes_of(plan), previews, strict=True)
        if result["updated"]
    )


def _with_previews(operations: list[Operation]) -> list[Operation]:
    """Replace each delivery among any operations with its preview."""

    def previewed(operation: Operation) -> Operation:
        if "do" in operation:
            return operation | {"do": _with_previews(operation["do"])}
        return preview_of(operation) if is_delivery(operation) else operation

    return list(map(previewed, operations))


def _executed(operations: list[Operation], results: Results) -> Iterator[tuple[Operation, Result]]:
    """Yield the executed operations with their results, also from within groups."""
    for operation, result in zip(operations, results, strict=False):
        yield operation, result
        if result.get("succeeded"):
            yield from _executed(operation["do"], result["results"])


def preview_of(operation: Operation) -> Operation:
    """Return the read that tells whether an operation of a poll would change anything."""
    if type(operation["action"]) is Preview:
        return operation
    return operation_on(operation["key"], Preview(delivery_of(operation)))
