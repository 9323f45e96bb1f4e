"""Sequence numbers, with which a repeated write takes effect only once.

Rules of this file:

- A number belongs to one operation. The log contains a digest of the operation, so that the same
  number with a different operation is refused. The digest is computed from the operation, not from
  the frame, so it does not depend on the encoding or on the node.
- Reads ignore these fields, because repeating a read is harmless.
"""

from typing import Any
from zlib import crc32

import msgspec
from msgspec import UNSET

from ..operations import AnyWire
from ..store.commands import (
    READS,
    Batch,
    Fenced,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Mutation,
    Operation,
    Txn,
    Unnumbered,
)
from .refusals import FieldError

_WHOLES = frozenset({Batch, IdempotentBatch, Txn, Group})
_encode = msgspec.msgpack.Encoder().encode


def with_sequence(wire: AnyWire, mutation: Unnumbered | IdempotentBatch) -> Mutation:
    """Return the command of a request, with its sequence number if it has one.

    Raises:
        FieldError: The fields contradict each other.
    """
    if wire.seq is UNSET:
        # The operations of a batch can have their own numbers; those of a txn can bind keys.
        inner = mutation.op if type(mutation) is Fenced else mutation
        if type(inner) not in _WHOLES or wire.session is UNSET:
            _check_unnumbered(wire)
        return mutation
    assert not isinstance(mutation, IdempotentBatch), "a batch with a number has none in it"
    return _idempotent(wire.session, wire.seq, wire.ack, mutation)


def with_sequence_in_batch(wire: AnyWire, batch: AnyWire, operation: Operation) -> Operation:
    """Return an operation of a batch with its sequence number.

    It uses the session and ``ack`` of the batch unless it has its own.

    Raises:
        FieldError: The fields contradict each other.
    """
    if type(operation) in READS:
        return operation
    if wire.seq is UNSET:
        _check_unnumbered(wire)
        return operation
    if batch.seq is not UNSET:
        raise FieldError(
            "bad_request", "the batch has a `seq` as a whole: its operations have none of their own"
        )
    session = batch.session if wire.session is UNSET else wire.session
    ack = batch.ack if wire.ack is UNSET else wire.ack
    return _idempotent(session, wire.seq, ack, operation)  # type: ignore[arg-type] # it is no read


def digest_of(mutation: Unnumbered) -> int:
    """Return a 64-bit digest of an operation.

    It detects client errors. It does not protect against intentional collisions.
    """
    encoded = _encode(mutation)
    return len(encoded) << 32 | crc32(encoded)


def _idempotent(session: Any, seq: int, given_ack: Any, mutation: Unnumbered) -> IdempotentCommand:
    if session is UNSET:
        raise FieldError("bad_request", "`seq` needs `session`: each session has its own numbers")
    ack = 0 if given_ack is UNSET else given_ack
    if seq <= ack:
        raise FieldError(
            "bad_request",
            f"`seq` {seq} is not above `ack` {ack}: it was acknowledged already",
        )
    return IdempotentCommand(session, seq, ack, digest_of(mutation), mutation)


def _check_unnumbered(wire: AnyWire) -> None:
    """Refuse fields that would have no effect, because the client expects one."""
    if wire.ack is not UNSET:
        raise FieldError("bad_request", "`ack` needs `seq`, and `session`")
    if wire.session is not UNSET and not getattr(wire, "bind", False):
        raise FieldError("bad_request", "`session` needs `seq`: the number of this operation")
