"""The loop that executes independent operations on many keys, in chunks.

It serves the commands and transactions that can't be atomic. The operations on one key always share
a request, so a chunked command is atomic for each key. Each chunk has a full timeout.
"""

import math
from itertools import chain
from typing import Final

from raftcache.client.raw import Operation
from raftcache.errors import TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.reservations import Reservation
from raftcache.gateway.redis.commands.effects import (
    SMALL_OPERATIONS,
    bytes_of,
    has_writes,
    is_truncated,
)
from raftcache.gateway.redis.commands.plans import Plan, Results

_SMALL_VALUE_BYTES: Final = 16 * 1024


def is_small(plan: Plan) -> bool:
    """Return whether a plan is certainly within the size limits of a request and its reply."""
    return len(plan.operations) <= SMALL_OPERATIONS and all(
        operation["op"] in ("set", "delete", "stat")
        and len(operation.get("value", b"")) <= _SMALL_VALUE_BYTES
        for operation in plan.operations
    )


class KeyChunks:
    """Executes the operations in ``keys.pending``, which has the operations for each key.

    A chunk with several keys has at most ``operations_max`` operations and ``bytes_max`` bytes.
    """

    def __init__(
        self,
        backend: Backend,
        context: CommandContext,
        keys: Reservation,
        operations_max: int,
        bytes_max: float = math.inf,
    ) -> None:
        self.done_count = 0
        """How many keys have their results."""
        self.sent_count = 0
        """How many keys the last chunk had."""
        self._backend = backend
        self._context = context
        self._keys = keys
        self._operations_max = operations_max
        self._bytes_max = bytes_max

    async def execute_next(self) -> dict[bytes, Results]:
        """Execute a chunk, and return the results by key. They are empty when all keys are done.

        Raises:
            RequestError: The chunk has failed. Earlier chunks stay applied.
        """
        while chunk := self._next_chunk():
            self.sent_count = len(chunk)
            operations = list(chain.from_iterable(chunk.values()))
            try:
                results = await self._backend.execute_large(operations, self._context)
            except TooLarge:
                if len(chunk) == 1:
                    raise
                self._operations_max = len(operations) // 2
            else:
                may_retry = is_truncated(results) and not has_writes(operations)
                done = _by_key(chunk, results, may_retry=may_retry)
                self._keys.release(done)
                self.done_count += len(done)
                return done
        return {}

    def _next_chunk(self) -> dict[bytes, list[Operation]]:
        chunk: dict[bytes, list[Operation]] = {}
        count = size = 0
        for key in self._keys.next_keys():
            operations = self._keys.pending[key]
            count += len(operations)
            if self._bytes_max < math.inf:
                size += bytes_of(operations)
            if chunk and (count > self._operations_max or size > self._bytes_max):
                break
            chunk[key] = operations
        return chunk


def _by_key(
    chunk: dict[bytes, list[Operation]], results: Results, *, may_retry: bool
) -> dict[bytes, Results]:
    """Group the results of a chunk by key.

    With ``may_retry``, leave out the keys whose reads did not fit into the reply. The next chunk
    reads these keys again.
    """
    done: dict[bytes, Results] = {}
    end = 0
    for key, operations in chunk.items():
        own = results[end : (end := end + len(operations))]
        if may_retry and done and is_truncated(own):
            break
        done[key] = own
    return done
