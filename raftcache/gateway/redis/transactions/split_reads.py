"""Runs a transaction that only reads keys in parts (``gateway.large_transactions``).

As in ``split``, the operations for one key share a request, so they see one state of it.
"""

import asyncio
from collections import deque
from itertools import islice
from typing import Final, TypeAlias

import msgspec

from ....client.raw import Fields
from ....errors import RequestError, TooLarge
from ..backend import OPERATIONS_MAX, Backend, is_cut_short
from ..commands import large
from ..commands.collections.large_reads import elements_bytes, result_of
from ..commands.error_replies import reply_of
from ..commands.plans import Plan, ok
from ..replies import Reply, ReplyError

_READS: Final = ("get", "stat", "collection_read")

_Key: TypeAlias = dict[str | bytes, Fields]
"""By :func:`_name_of`, the operations for one key; their results once they were executed."""


def reads_keys(plan: Plan) -> bool:
    """Return whether a plan does nothing but read the keys that it names."""
    return all(_read_in(operation)["op"] in _READS for operation in plan.operations)


def _read_in(operation: Fields) -> Fields:
    """Return an operation without the condition that the first page of a scan has."""
    inner: list[Fields] = operation.get("do", [])
    return inner[0] if len(inner) == 1 else operation


def _name_of(operation: Fields) -> str | bytes:
    """Return what is equal for the operations on a key that have the same result."""
    name: str = operation["op"]
    return msgspec.msgpack.encode(operation) if "action" in _read_in(operation) else name


class SplitReads:
    """Collects the commands of a transaction, and then reads at most ``bytes_max`` of values."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._plans: list[Plan] = []
        self._keys: dict[bytes, _Key] = {}

    async def add(self, plan: Plan) -> bool:
        """Add the next command; return False if it must not run in parts."""
        if not reads_keys(plan):
            return False
        self._plans.append(plan)
        for operation in plan.operations:
            self._keys.setdefault(_read_in(operation)["key"], {})[_name_of(operation)] = operation
        return True

    async def run(self, backend: Backend) -> Reply:
        """Execute the commands, and return the reply of ``EXEC``. Each part has a full timeout."""
        try:
            async with backend.large_read():
                await self._read_all(backend)
        except RequestError as error:
            return reply_of(error, writes=False)
        replies = []
        size = 0  # A value may be in the reply many times.
        for plan in self._plans:
            results = [
                self._keys[_read_in(read)["key"]][_name_of(read)] for read in plan.operations
            ]
            size = self._checked(size, results)
            replies.append(plan.answer(results))
            if not len(replies) % OPERATIONS_MAX:
                await asyncio.sleep(0)  # Other connections have their turn.
        return replies

    async def _read_all(self, backend: Backend) -> None:
        keys = deque(self._keys.values())
        most = OPERATIONS_MAX
        size = 0
        while part := [*islice(keys, most)]:
            operations = [operation for key in part for operation in key.values()]
            try:
                results = iter(await large.execute(backend, Plan(operations, ok)))
            except TooLarge:
                if len(part) == 1:
                    raise
                most = len(part) // 2
                continue
            for position, key in enumerate(part):
                own = [*islice(results, len(key))]
                if is_cut_short(own):
                    if position:
                        break
                    is_only_read = all("do" in other for other in operations[1 : len(own)])
                    if is_only_read and "action" in operations[0]:
                        own[0] = await result_of(backend, operations[0], size)
                size = self._checked(size, own)
                keys.popleft().update(zip([*key], own, strict=True))

    def _checked(self, size: int, results: list[Fields]) -> int:
        """Return a size with the values of these results added, unless that is too much."""
        size += sum(
            [len(result.get("value") or b"") + elements_bytes(result) for result in results]
        )
        if size > self._bytes_max:
            raise ReplyError(
                f"ERR the reply would exceed {self._bytes_max >> 20} MiB: read fewer keys in each"
                " transaction"
            )
        return size
