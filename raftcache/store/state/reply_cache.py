"""A session with its saved replies.

The replies to a batch with consecutive numbers are saved as one range, and dropped together after
the last one is acknowledged. This saves memory and time.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from ..model.records import BINDER_BYTES, BOUND_BYTES, DIGEST_BYTES, MASK, unpack_digests
from ..model.results import (
    BatchResult,
    CollectionResult,
    Failure,
    ReplyNotKept,
    Result,
    SingleResult,
    TxnResult,
)

MAY_HAVE_ELEMENTS: Final = frozenset({CollectionResult, BatchResult, TxnResult})

_MIX: Final = 0x94D049BB133111EB  # odd, bits well spread, from splitmix64
decode_answer: Final[Callable[[bytes], Result]] = msgspec.msgpack.Decoder(Result).decode
"""Returns the result that an answer holds, or raises ``msgspec.DecodeError`` if it holds none."""
_decode_run: Final = msgspec.msgpack.Decoder(list[SingleResult]).decode


class SavedReply(msgspec.Struct, frozen=True, gc=False):
    """The reply to an executed mutation."""

    digest: int
    """A 64-bit digest of the mutation, which detects a ``seq`` that is used for another one."""
    answer: bytes
    """The encoded result; empty: it was too large to keep."""
    share: int
    """What this adds to the table's digest."""
    element_bytes: int
    """Its size if it has the result of an operation on a collection, otherwise 0."""


class SavedReplyRange(msgspec.Struct, frozen=True, gc=False):
    """The replies to executed mutations with consecutive numbers."""

    first_seq: int
    digests: bytes
    """8 bytes for each."""
    answer: bytes
    """The encoded list of their results."""
    share: int
    """What this adds to the table's digest."""
    element_bytes: int
    """As in :class:`SavedReply`."""

    @property
    def last_seq(self) -> int:
        """The number of the last of them."""
        return self.first_seq + len(self.digests) // DIGEST_BYTES - 1

    @property
    def size_bytes(self) -> int:
        """The size, which counts towards the session's limit."""
        return len(self.digests) + len(self.answer)


@dataclass(slots=True)
class Session:
    """One session. Only :class:`Sessions` changes it."""

    session_id: int
    ttl_ms: int
    renewed_ms: int
    """The cluster time of the last keepalive."""
    ack: int = 0
    """Every ``seq`` up to this one is acknowledged. It never falls."""
    answers: dict[int, SavedReply] = field(default_factory=dict)
    """The saved replies above ``ack``, by ``seq``."""
    runs: deque[SavedReplyRange] = field(default_factory=deque)
    """The ranges of saved replies that end above ``ack``, in order. No reply is in both."""
    top: int = 0
    """No ``seq`` above both this and ``ack`` was executed."""
    answer_bytes: int = 0
    element_bytes: int = 0
    """The part of ``answer_bytes`` for operations on collections, which has a limit of its own."""
    keys: dict[bytes, None] = field(default_factory=dict)
    """The bound keys. Snapshots leave them out, because the records have the session."""
    share: int = 0
    client: str | None = None
    """The name that its client has given. It is for operators, and in no digest."""
    opened_ms: int = 0
    """The cluster time at which a session with a name was opened."""

    @property
    def keys_bytes(self) -> int:
        """The size of the bound keys' table."""
        keys = len(self.keys)
        return BINDER_BYTES + BOUND_BYTES * keys if keys else 0

    def copy(self) -> "Session":
        """Return the session as it is now, without its keys."""
        return replace(self, answers=dict(self.answers), runs=self.runs.copy(), keys={})


def has_elements(results: Sequence[Result]) -> bool:
    """Return whether any of these results, or of those in them, is that of a collection."""
    if MAY_HAVE_ELEMENTS.isdisjoint(map(type, results)):
        return False
    return any(
        has_elements(result.results)
        if isinstance(result, BatchResult | TxnResult)
        else type(result) is CollectionResult
        for result in results
    )


def run_with(runs: deque[SavedReplyRange], seq: int) -> SavedReplyRange | None:
    """Return the range that contains a number; None: there is none."""
    for run in reversed(runs):
        if run.first_seq <= seq:
            return run if seq <= run.last_seq else None
    return None


def answer_of(recorded: SavedReply, seq: int, digest: int) -> Result:
    """Return the saved reply to a repeated mutation."""
    if recorded.digest != digest:
        return other_operation(seq)
    return decode_answer(recorded.answer) if recorded.answer else ReplyNotKept()


class RunReader:
    """Reads single replies of a range.

    A repeated batch reads all replies of a range, one by one. So the last range stays decoded:
    decoding it for each reply would take quadratic time.
    """

    def __init__(self) -> None:
        self._run: SavedReplyRange | None = None
        self._digests: tuple[int, ...] = ()
        self._results: list[SingleResult] = []

    def answer_of(self, run: SavedReplyRange, seq: int, digest: int) -> Result:
        """Return the saved reply to a repeated mutation of the range ``run``."""
        if run is not self._run:
            self._digests = unpack_digests(run.digests)
            self._results = decode_run(run.answer)
            self._run = run
        position = seq - run.first_seq
        if self._digests[position] != digest:
            return other_operation(seq)
        return self._results[position]


def other_operation(seq: int) -> Failure:
    """Return the failure of a mutation whose digest is not the saved one."""
    return Failure(
        "bad_request",
        f"`seq` {seq} was used for another operation, so nothing was changed: use a new "
        "`seq` for each operation, and repeat it only to send the same one again",
    )


def decode_run(answer: bytes) -> list[SingleResult]:
    """Return the results that the answer of a run holds.

    Raises:
        msgspec.DecodeError: it holds none.
    """
    results: list[SingleResult] = _decode_run(answer)
    return results


def without_value(failure: Failure) -> Failure:
    """Return a failure without its value, for which there is no space."""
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
