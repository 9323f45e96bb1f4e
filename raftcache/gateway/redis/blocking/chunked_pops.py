"""Pops more elements than one request can return, in chunks. The whole pop is not atomic.

A pop that is interrupted replies with the chunks that it has. The chunks of a list or a sorted set
stay in the cluster until the reply is written, as the elements of a blocking pop do. So a chunk is
requeued if its outcome is unknown, or if the client leaves.
"""

from typing import Final

from msgspec.structs import replace

from ....client.raw import Fields, error_of
from ....errors import RequestError, TooLarge
from ....store.collections.actions import ELEMENTS_MAX, PopRandom
from ..chunking import element_reads
from ..cluster.backend import Backend
from ..cluster.deadline import Deadline
from ..commands.collections.plans import seed
from ..commands.plans import Plan
from ..limits import ELEMENT_REPLY_BYTES_MAX
from ..links import Link
from ..resp.replies import NO_REPLY, Reply
from .unacknowledged import UnacknowledgedPops

SMALL_CHUNK_BYTES: Final = 4 * 1024 * 1024
"""After a smaller chunk, the next chunk has twice as many elements."""


class ChunkedPop:
    """One command, whose plan has a single pop."""

    def __init__(
        self,
        backend: Backend,
        unacknowledged: UnacknowledgedPops,
        link: Link,
        plan: Plan,
        deadline: Deadline,
    ) -> None:
        self._deadline = deadline
        self._backend = backend
        self._unacknowledged = unacknowledged
        self._link = link
        self._plan = plan
        [self._operation] = plan.operations
        self._popped = element_reads.Collected()
        self._pop_numbers: list[int] = []

    async def run(self) -> Reply:
        """Pop and write the reply; return what remains to be written.

        Raises:
            RequestError: The first chunk has failed.
        """
        try:
            async with self._backend.large_read(self._deadline):
                self._link.protect_reply()
                await self._pop_all()
        except RequestError:
            if not self._popped.count:
                raise
        reply = self._plan.reply([self._popped.result])
        if not self._pop_numbers:
            return reply
        self._link.send(reply, self._resolve)
        return NO_REPLY

    async def _pop_all(self) -> None:
        popped = self._popped
        chunk_size = ELEMENTS_MAX
        while count := min(self._operation["action"].count - popped.count, chunk_size):
            try:
                result = await self._pop(count)
            except TooLarge:
                if count == 1:
                    raise
                chunk_size = count // 2
                continue
            self._stay_at_key(result.pop("position", None))
            popped.add(result)
            is_full = popped.size >= ELEMENT_REPLY_BYTES_MAX
            if is_full or not result["length"]:
                return
            if element_reads.elements_bytes(result) < SMALL_CHUNK_BYTES:
                chunk_size = min(2 * chunk_size, ELEMENTS_MAX)

    def _stay_at_key(self, position: int | None) -> None:
        """Take all chunks from the key that the first chunk came from."""
        if others := self._operation.get("others"):
            self._popped.result["position"] = position
            key = [self._operation["key"], *others][position or 0]
            self._operation = self._operation | {"key": key, "others": []}

    async def _pop(self, count: int) -> Fields:
        action = replace(self._operation["action"], count=count)
        if isinstance(action, PopRandom):
            if self._popped.count:  # Members of a set can't be requeued, so the outcome is needed.
                self._deadline = Deadline(self._deadline.seconds, (self._link.caller,))
            return await self._send(self._operation | {"action": replace(action, seed=seed())})
        pop_number, result = await self._unacknowledged.pop(
            self._operation | {"action": action}, self._send
        )
        if pop_number is not None:
            self._pop_numbers.append(pop_number)
        return result

    async def _send(self, operation: Fields) -> Fields:
        [result] = await self._backend.execute([operation], self._deadline)
        if not result["ok"]:
            raise error_of(result)
        return result

    def _resolve(self, is_delivered: bool) -> None:  # noqa: FBT001 - a callback
        for pop_number in self._pop_numbers:
            self._unacknowledged.resolve(pop_number, is_delivered)
