"""Lets both clients run the same coroutines, for sessions and watches.

Such a coroutine awaits only the methods of a :class:`Transport`. The asyncio transport suspends the
coroutine, as usual. The blocking transport blocks the thread instead, so the coroutine runs to its
end in one step and needs no event loop (:func:`run_blocking`).
"""

from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol, TypeAlias, TypeVar

from raftcache.client.requests import maps
from raftcache.client.requests.routing import RoutedCall, Routing

T = TypeVar("T")

DIRECT_WAIT_MS: Final = 50
"""How long a call that has sent its first request itself waits for the reply, before the transport
takes over. It is shorter than the time after which a second node is asked."""


class Transport(Protocol):
    """Sends requests to the nodes."""

    routing: Routing

    async def perform(
        self, call: RoutedCall, op: str, fields: maps.Operation, first: Any = None
    ) -> maps.Result:
        """Send one call, or continue it after its ``first`` request, and return its reply."""

    async def sleep(self, seconds: float) -> None:
        """Wait for this many seconds."""


Work: TypeAlias = Callable[[Transport], Coroutine[Any, Any, T]]


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that uses the blocking transport."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a coroutine of the blocking client was suspended")
