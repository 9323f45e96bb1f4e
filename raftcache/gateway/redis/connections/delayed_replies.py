"""Sends the ``QUEUED`` replies of a transaction slowly, so that its client does not time out.

Many clients send ``MULTI``, all commands and ``EXEC`` at once, and have a timeout for each read
from the socket. A large transaction can take longer than that timeout.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raftcache.gateway.redis.resp.replies import QUEUED, encode

DELAYED_BYTES_MAX: Final = 9_000
"""How many bytes of replies are delayed while later commands are unanswered."""
REPLY_PAUSE_SECONDS: Final = 0.5
"""The pause between two delayed replies."""
BYTE_PAUSE_SECONDS: Final = 2.5
"""The pause between two bytes of the last delayed reply."""

_QUEUED: Final = encode(QUEUED, 2)  # It is the same in RESP3.


class DelayedReplies:
    """The ``QUEUED`` replies that a connection has not sent yet.

    A reply is sent by appending it to ``output`` and calling ``flush``.
    """

    def __init__(self, output: list[bytes], flush: Callable[[], None]) -> None:
        self.pending = bytearray()
        self._output = output
        self._flush = flush
        self._timer: asyncio.TimerHandle | None = None

    def add(self) -> None:
        """Delay one more ``QUEUED``."""
        self.pending += _QUEUED

    def release_all(self) -> None:
        """Move all delayed replies to the output."""
        self._release(len(self.pending))

    def release_slowly(self) -> None:
        """Release all but the last ``DELAYED_BYTES_MAX`` bytes now, and send the rest slowly."""
        self._release(len(self.pending) - DELAYED_BYTES_MAX)
        self._start_timer()

    def discard(self) -> None:
        """Send nothing more, because the connection is closed."""
        self.pending.clear()

    def _release(self, size: int) -> None:
        if size > 0:
            self._output.append(bytes(self.pending[:size]))
            del self.pending[:size]

    def _start_timer(self) -> None:
        if self.pending and self._timer is None:
            seconds = REPLY_PAUSE_SECONDS if b"+" in self.pending[1:] else BYTE_PAUSE_SECONDS
            self._timer = asyncio.get_running_loop().call_later(seconds, self._send_next)

    def _send_next(self) -> None:
        """Send the next reply, or a single byte if only the last reply is left.

        Whole replies come first, because some clients time out unless a reply is complete in time.
        """
        self._timer = None
        if self.pending:
            self._release(max(self.pending.find(b"+", 1), 1))
            self._flush()
            self._start_timer()
