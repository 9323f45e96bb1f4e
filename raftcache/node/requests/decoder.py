"""Decodes requests. A large one that is repeated is decoded once.

A client that gets no reply in time sends the same request again. This happens mostly when the node
is overloaded: with clients whose timeout is shorter than the queue, most requests are repetitions.
Decoding large ones again would leave no time for new requests.
"""

from raftcache.node.retransmissions.writes import idempotency_key_of
from raftcache.protocol.operations import any_write
from raftcache.protocol.requests import Request, decode_request
from raftcache.settings import Limits

LARGE_BYTES = 1024
"""Smaller requests are decoded almost as fast as they are found."""
REMEMBERED_BYTES_MAX = 8 * 1024 * 1024
"""Overloaded clients repeat their requests in turn. If the last requests of all clients don't fit,
each one is forgotten just before it is repeated."""


class RequestDecoder:
    """Decodes requests, and recognises the last large ones by their bytes."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._known: dict[bytes, Request] = {}
        """By frame, the oldest first."""
        self._size_bytes = 0

    def decode(self, frame: bytes) -> Request:
        """Return the request in this frame.

        The size limit for values is not enforced here for a write with a sequence number. The write
        may be a retry of an applied write, and only the leader can tell.

        Raises:
            Refused: The request is invalid.
        """
        if len(frame) < LARGE_BYTES:
            return decode_request(frame, self._limits, any_write)
        request = self._known.get(frame)
        if request is None:
            request = self._known[frame] = decode_request(frame, self._limits, any_write)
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
        """Return whether ``frame`` is a remembered large request whose writes are all numbered.

        Such a request takes effect only once, however often it arrives.
        """
        request = self._known.get(frame)
        return request is not None and idempotency_key_of(request.command) is not None
