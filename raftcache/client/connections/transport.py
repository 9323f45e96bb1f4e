"""Lets both clients run the same coroutines, for sessions and watches.

Such a coroutine awaits nothing but a :class:`Transport`. That of the asyncio client suspends it.
That of the blocking client blocks the thread instead, so the coroutine runs to its end in one step
and needs no event loop (:func:`run_blocking`).
"""

from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeAlias, TypeVar

from ..requests.codec import Fields
from ..requests.routing import Call, Routing
from .blocking_transport import BlockingTransport, FirstRequest
from .threads import sleep

T = TypeVar("T")


class Transport(Protocol):
    """Sends requests to the nodes."""

    routing: Routing

    async def perform(self, call: Call, op: str, fields: Fields) -> Fields:
        """Send one call and return its successful reply."""

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds."""


Work: TypeAlias = Callable[[Transport], Coroutine[Any, Any, T]]


class BlockingAdapter:
    """A blocking transport as a :class:`Transport`. Its first call continues after ``first``."""

    def __init__(self, transport: BlockingTransport, first: FirstRequest | None = None) -> None:
        self._first = first
        self.routing = transport.routing
        self._transport = transport

    async def perform(self, call: Call, op: str, fields: Fields) -> Fields:
        """Send one call and return its successful reply."""
        first, self._first = self._first, None
        return self._transport.perform(call, op, fields, first)

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds; then raise Interrupted if the call was cancelled."""
        sleep(seconds)
        self._transport.check_cancelled()


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that uses a :class:`BlockingAdapter`."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a coroutine of the blocking client was suspended")
