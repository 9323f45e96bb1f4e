"""Executes ``XREADGROUP`` and ``XAUTOCLAIM`` so that an idle consumer writes nothing to the log.

A poll first reads a preview of its write. If the write would change nothing, the preview is its
result. A group that had entries left after its last delivery at this gateway needs no preview.
"""

from functools import partial
from typing import Final

from msgspec.structs import replace

from ....client.raw import Fields
from ....errors import RequestError
from ....store.collections.actions import AutoClaim, Deliver, Preview
from ..chunking import atomic
from ..chunking.element_writes import small_pop_count
from ..cluster.backend import Backend
from ..cluster.deadline import Deadline
from ..commands.consumer_groups.plans import operation_on
from ..commands.effects import takes_new_entries
from ..commands.error_replies import reply_of
from ..commands.plans import Plan, Results
from ..links import Link
from ..resp.replies import NULL_ARRAY, Reply
from .busy_keys import BusyKeys
from .smaller_deliveries import SmallerDeliveries, group_of

_FIRST_ACTIONS: Final = frozenset({Deliver, AutoClaim, Preview})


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
        self._smaller = SmallerDeliveries()

    def undelivered(self, key: bytes, group: bytes) -> int:
        """Return how many new entries a consumer group probably has, or 0 if that is unknown."""
        return self._busy.length_of((key, group))

    def shared_plan(self, plan: Plan) -> Plan | None:
        """Return a plan for the pipeline, if a poll needs no preview and has a small reply."""
        if len(plan.operations) > 1 or not self._is_busy(plan):
            return None
        limit = plan.operations[0]["action"].limit
        if limit is None or limit > small_pop_count(self._backend.value_bytes):
            return None
        return replace(plan, reply=partial(self._answer, plan))

    async def run(self, plan: Plan, deadline: Deadline, link: Link) -> Reply:
        """Return the reply of a poll."""
        for write in _writes_of(plan):
            self._backend.job_writes.connected.note_operation(link.caller, write)
        if self._is_busy(plan):
            return await self._write(plan, deadline, link)
        previews = [_preview(operation) for operation in plan.operations if "action" in operation]
        try:
            results = await atomic.execute(self._backend, previews, deadline)
        except RequestError as error:
            return reply_of(error, writes=False)
        is_valid = all(result["ok"] and not result["unmet"] for result in results)
        if is_valid and plan.writes and any(result["updated"] for result in results):
            return await self._write(plan, deadline, link)
        if len(plan.operations) > len(previews):
            results = [*results, {"ok": True, "succeeded": is_valid, "results": results}]
        return plan.answer(results)

    async def run_first_ready(self, plans: list[Plan], deadline: Deadline, link: Link) -> Reply:
        """Return the first reply that is not the null array. Each plan polls one stream."""
        if len(plans) == 1:
            return await self.run(plans[0], deadline, link)
        previews = [_preview(plan.operations[0]) for plan in plans]
        try:
            results = await atomic.execute(self._backend, previews, deadline)
        except RequestError as error:
            return reply_of(error, writes=False)
        for plan, result in zip(plans, results, strict=True):
            is_ready = result.get("updated")
            reply = await self._write(plan, deadline, link) if is_ready else plan.answer([result])
            if reply is not NULL_ARRAY:
                return reply
        return NULL_ARRAY

    async def _write(self, plan: Plan, deadline: Deadline, link: Link) -> Reply:
        operations = plan.operations
        if len(operations) > 1:  # A nested group changes nothing if it exceeds a limit.
            operations = [{"op": "group", "compare": [], "do": operations}]
        execute = partial(atomic.execute, self._backend, deadline=deadline, caller=link.caller)
        try:
            [result] = await self._smaller.write(execute, operations, deadline)
        except RequestError as error:
            return reply_of(error, writes=True)
        return self._answer(plan, result.get("results") or [result] * len(plan.operations))

    def _answer(self, plan: Plan, results: Results) -> Reply:
        """Return the reply of a write, and remember how many entries it has left."""
        delivered = results[-1].get("results") or results
        for operation, result in zip(_writes_of(plan), delivered, strict=False):
            if takes_new_entries(operation):
                remaining = result["remaining"] if result.get("count") else 0
                self._busy.remember(group_of(operation), remaining)
                self._smaller.note_remaining(operation, remaining)
        return plan.answer(results)

    def _is_busy(self, plan: Plan) -> bool:
        return any(
            takes_new_entries(write) and self.undelivered(*group_of(write))
            for write in _writes_of(plan)
        )


def _writes_of(plan: Plan) -> list[Fields]:
    return plan.operations[-1].get("do") or plan.operations


def _preview(operation: Fields) -> Fields:
    action = operation["action"]
    return operation if type(action) is Preview else operation_on(operation["key"], Preview(action))
