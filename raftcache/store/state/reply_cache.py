"""A session and its reply cache. ``sessions`` and ``result_limits`` limit the size of the cache.

The replies to a batch with consecutive sequence numbers are cached as one range, which saves memory
and time. The whole range is dropped when its last reply is acknowledged.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from raftcache.store.model.records import (
    DIGEST_BYTES,
    EPHEMERAL_INDEX_BYTES,
    EPHEMERAL_KEY_BYTES,
    MASK,
    unpack_digests,
)
from raftcache.store.model.results import (
    BatchResult,
    ChunkResult,
    CollectionResult,
    Failure,
    ReplyNotKept,
    Result,
    SingleResult,
    TxnResult,
)

MAY_HAVE_ELEMENTS: Final = frozenset({CollectionResult, BatchResult, TxnResult, ChunkResult})

_MIX: Final = 0x94D049BB133111EB  # odd, bits well spread, from splitmix64
decode_reply: Final[Callable[[bytes], Result]] = msgspec.msgpack.Decoder(Result).decode
"""Decodes a cached reply, or raises ``msgspec.DecodeError`` if it is invalid."""
_decode_run: Final = msgspec.msgpack.Decoder(list[SingleResult]).decode


class CachedReply(msgspec.Struct, frozen=True, gc=False):
    """The reply to an executed mutation."""

    digest: int
    """A 64-bit digest of the mutation, to detect reuse of its ``seq`` for a different mutation."""
    reply: bytes
    """The encoded result, or empty if it was too large to cache."""
    share: int
    """The contribution of this reply to the digest of the session table."""
    element_bytes: int
    """The reply's size if it contains the result of an operation on a collection, otherwise 0."""


class CachedReplyRange(msgspec.Struct, frozen=True, gc=False):
    """The replies to executed mutations with consecutive numbers."""

    first_seq: int
    digests: bytes
    """The 8-byte digests of the mutations, concatenated."""
    reply: bytes
    """The encoded list of their results."""
    share: int
    """The contribution of this range to the digest of the session table."""
    element_bytes: int
    """As in :class:`CachedReply`."""

    @property
    def last_seq(self) -> int:
        """The sequence number of the last mutation in the range."""
        return self.first_seq + len(self.digests) // DIGEST_BYTES - 1

    @property
    def size_bytes(self) -> int:
        """The size, which counts towards the session's limit."""
        return len(self.digests) + len(self.reply)


@dataclass(slots=True)
class Session:
    """One session. Only :class:`Sessions` changes it."""

    session_id: int
    ttl_ms: int
    renewed_ms: int
    """The cluster time of the last keepalive."""
    ack: int = 0
    """Every ``seq`` up to this number is acknowledged. It never falls."""
    replies: dict[int, CachedReply] = field(default_factory=dict)
    """The cached replies above ``ack``, by ``seq``."""
    runs: deque[CachedReplyRange] = field(default_factory=deque)
    """The cached ranges that end above ``ack``, in order. They never overlap with ``replies``."""
    top: int = 0
    """No ``seq`` above ``max(top, ack)`` has been executed."""
    reply_cache_bytes: int = 0
    element_bytes: int = 0
    """The part of ``reply_cache_bytes`` for operations on collections, which has its own limit."""
    keys: dict[bytes, None] = field(default_factory=dict)
    """The ephemeral keys. Snapshots leave them out, because the records have the session."""
    share: int = 0
    client: str | None = None
    """The name that the client reported. It is shown to operators, and excluded from digests."""
    opened_ms: int = 0
    """The cluster time at which a session with a name was opened."""

    @property
    def keys_bytes(self) -> int:
        """The size of the ephemeral keys' table."""
        keys = len(self.keys)
        return EPHEMERAL_INDEX_BYTES + EPHEMERAL_KEY_BYTES * keys if keys else 0

    def copy(self) -> "Session":
        """Return the session as it is now, without its keys."""
        return replace(self, replies=dict(self.replies), runs=self.runs.copy(), keys={})


def has_elements(results: Sequence[Result]) -> bool:
    """Return whether any result, at any depth, comes from a collection operation or a chunk."""
    if MAY_HAVE_ELEMENTS.isdisjoint(map(type, results)):
        return False
    return any(
        has_elements(result.results)
        if type(result) is TxnResult or type(result) is BatchResult
        else type(result) in MAY_HAVE_ELEMENTS
        for result in results
    )


def run_with(runs: deque[CachedReplyRange], seq: int) -> CachedReplyRange | None:
    """Return the cached range that contains ``seq``, or None."""
    for run in reversed(runs):
        if run.first_seq <= seq:
            return run if seq <= run.last_seq else None
    return None


def reply_to(recorded: CachedReply, seq: int, digest: int) -> Result:
    """Return the cached reply to a retried mutation."""
    if recorded.digest != digest:
        return other_operation(seq)
    return decode_reply(recorded.reply) if recorded.reply else ReplyNotKept()


class RunReader:
    """Looks up single replies in a ``CachedReplyRange``, the cached replies of one batch.

    A retried batch reads all replies of a range, one by one. So the last range stays decoded:
    decoding it for each reply would take quadratic time.
    """

    def __init__(self) -> None:
        self._run: CachedReplyRange | None = None
        self._digests: tuple[int, ...] = ()
        self._results: list[SingleResult] = []

    def reply_to(self, run: CachedReplyRange, seq: int, digest: int) -> Result:
        """Return the cached reply to the retried write ``seq``, which is in the range ``run``.

        Return a failure if ``digest`` shows that a different write used this sequence number.
        """
        if run is not self._run:
            self._digests = unpack_digests(run.digests)
            self._results = decode_run(run.reply)
            self._run = run
        position = seq - run.first_seq
        if self._digests[position] != digest:
            return other_operation(seq)
        return self._results[position]


def other_operation(seq: int) -> Failure:
    """Return the failure for a sequence number that was already used for a different write."""
    return Failure(
        "bad_request",
        f"`seq` {seq} was used for another operation, so nothing was changed: use a new "
        "`seq` for each operation, and repeat it only to send the same one again",
    )


def decode_run(reply: bytes) -> list[SingleResult]:
    """Decode the results of a range of cached replies.

    Raises:
        msgspec.DecodeError: the encoding is invalid.
    """
    results: list[SingleResult] = _decode_run(reply)
    return results


def without_value(failure: Failure) -> Failure:
    """Return a failure without its value, which does not fit in the reply cache."""
    if failure.error == "wrong_type":
        return failure
    return msgspec.structs.replace(
        failure, value=None, value_omitted=failure.value is not None or failure.value_omitted
    )


def mixed(first: int, second: int, third: int, fourth: int) -> int:
    """Return a 64-bit digest of four numbers."""
    mixed = (first * _MIX ^ second) * _MIX & MASK
    mixed = ((mixed ^ mixed >> 31) + third) * _MIX & MASK
    mixed = ((mixed ^ mixed >> 29) + fourth) * _MIX & MASK
    return mixed ^ mixed >> 31
