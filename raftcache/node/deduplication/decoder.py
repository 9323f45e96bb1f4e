"""Keeps repeated requests cheap.

A client that gets no reply in time sends the same request again. This happens mostly when the node
is overloaded: with clients whose timeout is shorter than the queue, most requests are repetitions.
Decoding large ones again, or writing them to the log again, would leave no time for new requests.
"""

from collections.abc import Hashable
from typing import Any

from ...protocol.limits import Limits
from ...protocol.requests import Request, decode_request
from ...store.commands import IdempotentBatch
from ...store.results import Failure, ReplyNotKept
from ..messages.pending import idempotency_key_of

LARGE_BYTES = 1024
"""Smaller requests are decoded almost as fast as they are found."""
REMEMBERED_BYTES_MAX = 8 * 1024 * 1024
"""Overloaded clients repeat their requests in turn. If the last requests of all clients don't fit,
each one is forgotten just before it is repeated."""
REMEMBERED_WRITES_MAX = 100_000
"""How many writes the remembered batches may have, for the same reason."""


_TEMPORARY = {Failure, ReplyNotKept}
"""Results that can differ when the batch is repeated."""


class RequestDecoder:
    """Decodes requests, and recognises the last large ones by their bytes."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._known: dict[bytes, Request] = {}
        """By frame, the oldest first."""
        self._size_bytes = 0

    def decode(self, frame: bytes) -> Request:
        """Return the request in this frame.

        Raises:
            Refused: The request is invalid.
        """
        if len(frame) < LARGE_BYTES:
            return decode_request(frame, self._limits)
        request = self._known.get(frame)
        if request is None:
            request = self._known[frame] = decode_request(frame, self._limits)
            self._size_bytes += len(frame)
            while self._size_bytes > REMEMBERED_BYTES_MAX:
                oldest = next(iter(self._known))
                self._size_bytes -= len(oldest)
                del self._known[oldest]
        return request

    def forget(self, frame: bytes) -> None:
        """Forget a request that was refused: its client may send it again at once."""
        if self._known.pop(frame, None) is not None:
            self._size_bytes -= len(frame)

    def is_numbered(self, frame: bytes) -> bool:
        """Return whether this is a known request that takes effect once, however often it comes."""
        request = self._known.get(frame)
        return request is not None and idempotency_key_of(request.command) is not None


class AppliedBatches:
    """The results of the last numbered batches.

    The state machine applies a numbered batch once and gives repetitions the same result. That
    entry is committed, so the result is valid whoever leads, and needs no entry of its own. Batches
    with a failure are not remembered: some failures are temporary, such as ``window_full``.
    """

    def __init__(self) -> None:
        self._results: dict[Hashable, tuple[Any, int]] = {}
        """By idempotency key, with the number of writes; the oldest first."""
        self._writes = 0

    def add(self, command: Any, result: Any) -> None:
        """Remember the result of a command that is applied, if it is a numbered batch."""
        if type(command) is not IdempotentBatch or _TEMPORARY & {*map(type, result.results)}:
            return
        key = idempotency_key_of(command)
        if key in self._results:
            return
        self._results[key] = (result, len(command.ops))
        self._writes += len(command.ops)
        while self._writes > REMEMBERED_WRITES_MAX:
            _, writes = self._results.pop(next(iter(self._results)))
            self._writes -= writes

    def result(self, command: Any) -> Any | None:
        """Return the result of a command that was applied, or None if it is not known."""
        if type(command) is not IdempotentBatch:
            return None
        return self._results.get(idempotency_key_of(command), (None, 0))[0]
