"""Settles the elements that blocking pops have taken.

The store keeps them in a key that is bound to the gateway's session. That key is deleted when the
reply is written, and otherwise its elements are given back. If the gateway can do neither, the
end of its session decides.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from typing import Final

from ....client.raw import Fields
from ....errors import RequestError
from ....operations import HELD_PREFIX
from ..cluster.backend import Backend

COLLECT_SECONDS: Final = 0.005
"""How long settlements wait for others. The client's next command is usually sent before them."""
RETRY_SECONDS: Final = 0.1
SETTLEMENTS_MAX: Final = 100


class HeldElements:
    """The holds of one gateway, by their numbers. With ``drops``, its death loses them."""

    def __init__(self, backend: Backend, *, drops: bool) -> None:
        self._backend = backend
        self._drops = drops
        self._prefix = HELD_PREFIX + secrets.token_hex(8).encode() + b"/"
        self._last_number = 0
        self._open: set[int] = set()
        """Those that may have elements."""
        self._due: dict[int, bool] = {}
        """Those that can be settled, and whether they were delivered."""
        self._settling: asyncio.Task[None] | None = None

    async def pop(
        self, pop: Fields, send: Callable[[Fields], Awaitable[Fields]]
    ) -> tuple[int | None, Fields]:
        """Pop into a new hold. Return its number, or None if nothing was taken, and the result.

        Raises:
            RequestError: The pop has failed. What it may have taken is given back.
        """
        number = self._last_number = self._last_number + 1
        self._open.add(number)
        try:
            result = await send({**pop, "hold": self._key(number), "drop": self._drops})
        except RequestError as error:
            (self._open.discard if error.applied == "no" else self.undo)(number)
            raise
        if result.get("members"):
            return number, result
        self._open.discard(number)
        return None, result

    def settle(self, number: int, is_delivered: bool) -> None:  # noqa: FBT001 - a callback
        """Delete the elements of a hold or give them back, however long that takes."""
        self._due[number] = is_delivered
        if self._settling is None:
            self._settling = self._backend.start(self._settle_all())

    def undo(self, number: int) -> None:
        """Give back what a pop with an unknown outcome has taken, or takes when it arrives late."""
        self.settle(number, is_delivered=False)
        self._backend.start(self._undo_again(number))

    async def await_settled(self) -> None:
        """Wait until the holds so far are settled. Only then may their session be closed."""
        last = self._last_number
        while self._open and min(self._open) <= last:  # noqa: ASYNC110 - it is rare
            await asyncio.sleep(COLLECT_SECONDS)

    def _key(self, number: int) -> bytes:
        return b"%b%d" % (self._prefix, number)

    async def _undo_again(self, number: int) -> None:
        """The cluster refuses an abandoned write only when all earlier ones have ended too."""
        if self._settling is not None:
            await asyncio.wait([self._settling])
        await asyncio.sleep(2 * self._backend.seconds)
        self.settle(number, is_delivered=False)

    async def _settle_all(self) -> None:
        try:
            await asyncio.sleep(COLLECT_SECONDS)
            while self._due:
                # The last element that was taken must return first.
                numbers = sorted(self._due, reverse=True)[:SETTLEMENTS_MAX]
                is_done = await self._send(numbers)
                if len(self._due) < SETTLEMENTS_MAX or not is_done:
                    await asyncio.sleep(COLLECT_SECONDS if is_done else RETRY_SECONDS)
        finally:
            self._settling = None

    async def _send(self, numbers: list[int]) -> bool:
        operations: list[Fields] = [
            {"op": "delete", "key": self._key(number)}
            if self._due[number]
            else {"op": "collection", "key": self._key(number), "give_back": True}
            for number in numbers
        ]
        try:
            results = await self._backend.execute(operations, self._backend.new_deadline())
        except RequestError:
            return False
        for number, result in zip(numbers, results, strict=True):
            if result["ok"]:
                del self._due[number]
                self._open.discard(number)
        return all(result["ok"] for result in results)
