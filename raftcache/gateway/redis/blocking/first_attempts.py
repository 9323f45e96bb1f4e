"""Lets a blocking read of a stream begin before a later command replaces the stream.

Reads and writes travel in separate requests, so a ``DEL`` could overtake an earlier ``XREADGROUP``.
The consumer would then get ``NOGROUP``, although it was blocked and gets ``UNBLOCKED`` in Redis.
"""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from functools import partial

from ..commands.waits import Blocking, BlockingPop, Wait


class FirstAttempts:
    """The blocking reads that have not seen their streams yet. Others wait up to ``seconds``."""

    def __init__(self, seconds: float) -> None:
        self.by_key: dict[bytes, set[asyncio.Future[None]]] = {}
        self._seconds = seconds

    def announce(self, command: Blocking) -> None:
        """Note a read that has arrived, until its task starts in the next iteration of the loop."""
        if not isinstance(command, BlockingPop):
            asyncio.get_running_loop().call_soon(self._end, command.keys, self._begin(command.keys))

    @contextlib.contextmanager
    def running(self, keys: Sequence[bytes]) -> Iterator[None]:
        """Note a first attempt for the duration of the ``with`` block."""
        attempt = self._begin(keys)
        try:
            yield
        finally:
            self._end(keys, attempt)

    def needed_by(self, keys: Sequence[bytes]) -> Wait | None:
        """Return a callback that waits for the attempts on these keys, or None without attempts."""
        return None if self.by_key.keys().isdisjoint(keys) else partial(self._wait, keys)

    async def _wait(self, keys: Sequence[bytes]) -> None:
        if attempts := {attempt for key in keys for attempt in self.by_key.get(key, ())}:
            await asyncio.wait(attempts, timeout=self._seconds)

    def _begin(self, keys: Sequence[bytes]) -> asyncio.Future[None]:
        attempt: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        for key in keys:
            self.by_key.setdefault(key, set()).add(attempt)
        return attempt

    def _end(self, keys: Sequence[bytes], attempt: asyncio.Future[None]) -> None:
        attempt.set_result(None)
        for key in {*keys}:
            self.by_key[key].remove(attempt)
            if not self.by_key[key]:
                del self.by_key[key]
