"""Reads many keys: ``MGET``, ``TOUCH``, ``EXISTS``, ``XREAD`` and split transactions."""

import asyncio
import contextlib
from collections.abc import Iterable
from itertools import chain
from typing import Final

import msgspec

from raftcache.client.raw import Operation, Result
from raftcache.errors import TooLarge
from raftcache.gateway.redis.backend.backend import OPERATIONS_MAX, Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.reservations import Reservation
from raftcache.gateway.redis.commands.effects import SMALL_OPERATIONS, is_truncated
from raftcache.gateway.redis.commands.error_replies import check_reply_size
from raftcache.gateway.redis.commands.plans import Plan, Results
from raftcache.gateway.redis.limits import TRANSACTION_REPLY_BYTES_MAX
from raftcache.gateway.redis.resp.replies import Reply
from raftcache.limits import GROUP_OPS_MAX
from raftcache.store.collections.actions import Count, Slice

from . import atomic, element_reads
from .element_reads import elements_bytes, result_of
from .key_chunks import KeyChunks
from .large_transactions import fits_one_request
from .soft_limits import read_limit

_READS: Final = ("get", "stat", "collection_read")


def _reads_keys(plan: Plan) -> bool:
    """Return whether a plan does nothing but read the keys that it names."""
    return all(_read_in(operation)["op"] in _READS for operation in plan.operations)


def _read_in(operation: Operation) -> Operation:
    """Unwrap a read from a conditional group, such as the first page of a scan."""
    inner: list[Operation] = operation.get("do", [])
    return inner[0] if len(inner) == 1 else operation


def _name_of(operation: Operation) -> str | bytes:
    """Return an identifier that is equal for duplicate reads of a key."""
    name: str = operation["op"]
    return msgspec.msgpack.encode(operation) if "action" in _read_in(operation) else name


async def read_keys(backend: Backend, plan: Plan, context: CommandContext) -> Reply:
    """Execute ``MGET``, ``TOUCH`` or ``EXISTS``: atomically if possible, and else in chunks."""
    with contextlib.suppress(*atomic.NO_TRANSACTIONS):
        return plan.answer(await atomic.execute(backend, plan.operations, context))
    reads = SplitReads(TRANSACTION_REPLY_BYTES_MAX)
    await reads.add(plan)
    [reply] = await reads.run(backend, context)
    return reply


async def read_collections(
    backend: Backend, plan: Plan, context: CommandContext, soft_limit: int | None = None
) -> Reply:
    """Execute a large read of collections, at one revision if possible.

    A pinned snapshot covers only one collection, so ``XREAD`` of several streams needs more.
    """
    if len(plan.operations) > 1:
        with contextlib.suppress(*atomic.NO_TRANSACTIONS):
            results = await atomic.execute(backend, plan.operations, context, soft_limit=soft_limit)
            return plan.answer(results)
    return await element_reads.run(backend, plan, context, soft_limit)


async def read_streams(backend: Backend, plan: Plan, context: CommandContext) -> Reply:
    """Execute a large ``XREAD``. Without entries, it begins no transaction, which is a write."""
    if len(plan.operations) > SMALL_OPERATIONS:
        counts = await read_in_parts(backend, list(map(counting, plan.operations)), context)
        if not any(result.get("count") for result in counts):
            return plan.answer(counts)
    return await read_collections(backend, plan, context, read_limit())


def counting(read: Operation) -> Operation:
    """Return an operation whose ``count`` is 0 if a read of ``XREAD`` would return no entry."""
    action = read["action"]
    assert isinstance(action, Slice), "XREAD reads slices"
    return read if action.limit == 0 else read | {"action": Count(action.selection)}


async def read_in_parts(
    backend: Backend, reads: list[Operation], context: CommandContext
) -> Results:
    """Execute reads with small results. They are atomic only if they fit into one request."""
    if len(reads) <= 1:
        return await backend.execute_large(reads, context)
    if fits_one_request(reads):
        with contextlib.suppress(TooLarge):
            return await backend.execute_large(reads, context)
    middle = len(reads) // 2
    first = await read_in_parts(backend, reads[:middle], context)
    return first + await read_in_parts(backend, reads[middle:], context)


class SplitReads:
    """Executes a read-only transaction key by key, because it is too large to be atomic.

    :meth:`add` collects the commands, and :meth:`run` reads at most ``bytes_max`` of values.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._plans: list[Plan] = []
        self._keys: dict[bytes, dict[str | bytes, Operation]] = {}
        """The distinct reads of each key that has no results yet."""
        self._results: dict[bytes, dict[str | bytes, Result]] = {}

    async def add(self, plan: Plan) -> bool:
        """Add the next command; return False if it must not be chunked."""
        if not _reads_keys(plan):
            return False
        self._plans.append(plan)
        for number, read in enumerate(plan.operations, 1):
            self._keys.setdefault(_read_in(read)["key"], {})[_name_of(read)] = read
            if not number % GROUP_OPS_MAX:
                await asyncio.sleep(0)  # Other connections have their turn.
        return True

    async def run(self, backend: Backend, context: CommandContext) -> list[Reply]:
        """Execute the commands, and return their replies.

        Raises:
            RequestError: A chunk has failed.
        """
        async with backend.large_read(context):
            await self._read_all(backend, context)
        replies = []
        size = 0  # A value may be in the reply many times.
        for plan in self._plans:
            results = [
                self._results[_read_in(read)["key"]][_name_of(read)] for read in plan.operations
            ]
            size = self._checked(size, results)
            replies.append(plan.answer(results))
            if not len(replies) % OPERATIONS_MAX:
                await asyncio.sleep(0)
        return replies

    async def _read_all(self, backend: Backend, context: CommandContext) -> None:
        pending = {key: list(reads.values()) for key, reads in self._keys.items()}
        chunks = KeyChunks(backend, context, Reservation(pending), OPERATIONS_MAX)
        size = 0
        while done := await chunks.execute_next():
            key, results = next(iter(done.items()))  # Only the first key can be truncated.
            first, *others = self._keys[key].values()
            is_only_read = all("do" in other for other in others)
            if is_truncated(results) and is_only_read and "action" in first:
                results[0] = await result_of(backend, first, size, context)
            size = self._checked(size, chain.from_iterable(done.values()))
            for key, results in done.items():
                self._results[key] = dict(zip(self._keys.pop(key), results, strict=True))

    def _checked(self, size: int, results: Iterable[Result]) -> int:
        """Return ``size`` plus the size of the results. Raise if the sum exceeds the limit."""
        for result in results:
            size += elements_bytes(result)
        check_reply_size(size, self._bytes_max, "read fewer keys at once")
        return size
