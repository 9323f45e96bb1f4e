"""Runs a transaction that is too large for one request in parts (``gateway.large_transactions``).

Libraries use ``MULTI`` only to save round trips. An operation that sets, deletes or expires a key
without a condition depends on no other key. So the operations are regrouped by key, and those of
one key share a request: the replies stay the same, and no key is left without its time to live.
"""

import asyncio
import heapq
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

from ....client.raw import Fields
from ....errors import OutcomeUnknown, RequestError, TooLarge
from ....limits import BATCH_OPS_MAX, GROUP_OPS_MAX, TTL_MS_MAX
from ..backend import OPERATIONS_MAX, Backend
from ..commands import large
from ..commands.databases import unix_ms
from ..commands.error_replies import reply_of
from ..commands.plans import Plan, ok
from ..replies import OK, Reply
from ..reservations import Reservation

PART_BYTES: Final = 1024 * 1024
"""A part with several keys has at most that many bytes, and ``OPERATIONS_MAX`` operations."""

_Key: TypeAlias = list[tuple[int, Fields]]
"""The operations for one key, each with the position of its command."""

_NO_EFFECT: Final = {"ok": True, "deleted": False, "changed": False}


class SplitTransaction:
    """Collects the commands of a transaction, and then runs them."""

    def __init__(self) -> None:
        self._keys: dict[bytes, _Key] = {}
        self._replies: list[Any] = []
        """``OK``, or a count that the results add to. Plans take too much memory to be kept."""
        self._without_operations: dict[int, Plan] = {}

    async def add(self, plan: Plan) -> bool:
        """Add the next command; return False if it must not run in parts."""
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
            if earlier and _merge(earlier[-1][1], operation):
                self._replies[position] = 1
                continue
            earlier.append((position, operation))
            if len(earlier) > GROUP_OPS_MAX:
                return False
        return True

    async def run(self, backend: Backend, reservation: Reservation) -> Reply:
        """Execute the commands, and return the reply of ``EXEC``. Each part has a full timeout."""
        keys = self._keys
        total = len(keys)
        # If a key has too much for any request, that should show before anything is written.
        repeated = (key for key, steps in keys.items() if len(steps) > 1)
        reservation.replace(keys, heapq.nlargest(1, repeated, lambda key: _bytes_of(keys[key])))
        most = OPERATIONS_MAX
        while keys:
            part = _take(keys, reservation.next_keys(), most)
            try:
                await self._send(backend, [keys[key] for key in part])
            except RequestError as error:
                if isinstance(error, TooLarge) and len(part) > 1:
                    most = len(part) // 2
                elif len(keys) == total and error.applied == "no":
                    return reply_of(error, writes=True)
                else:
                    return large.partly_done("some keys", error)
            else:
                reservation.release(part)
        for position, plan in self._without_operations.items():
            self._replies[position] = plan.answer([])
        return self._replies

    async def _send(self, backend: Backend, part: list[_Key]) -> None:
        steps = [step for key in part for step in key]
        now_ms = unix_ms()
        operations = [
            {**operation, "ttl_ms": operation["unix_ms"] - now_ms}
            if "unix_ms" in operation
            else operation
            for _, operation in steps
        ]
        results = await large.execute(backend, Plan(operations, ok))
        for (position, _), result in zip(steps, results, strict=True):
            if not result["ok"]:  # The other operations were applied.
                raise OutcomeUnknown(result["message"])
            if self._replies[position] is not OK:
                self._replies[position] += result.get("deleted") or result.get("changed", 0)


def _is_unconditional(operation: Fields) -> bool:
    if operation["op"] == "set_deadline":  # `PERSIST` has `if_ttl` only for its reply.
        return operation["ttl_ms"] is None or operation.keys().isdisjoint(("if_ttl", "only"))
    return operation["op"] in ("set", "delete")


def _merge(write: Fields, ending: Fields) -> bool:
    """Make ``EXPIRE`` a part of the ``SET`` before it, which halves the work of the nodes."""
    is_plain = write["op"] == "set" and "keep_ttl" not in write and "unix_ms" not in ending
    if is_plain and ending["op"] == "set_deadline" and 0 < (ending["ttl_ms"] or 0) <= TTL_MS_MAX:
        write["ttl_ms"] = ending["ttl_ms"]
        return True
    return False


def _bytes_of(key: _Key) -> int:
    return sum([len(operation["key"]) + len(operation.get("value", b"")) for _, operation in key])


def _take(keys: dict[bytes, _Key], order: Iterable[bytes], operations_max: int) -> list[bytes]:
    """Return the keys for one request; at least one."""
    part: list[bytes] = []
    count = size = 0
    for key in order:
        count += len(keys[key])
        size += _bytes_of(keys[key])
        if part and (count > operations_max or size > PART_BYTES):
            break
        part.append(key)
    return part
