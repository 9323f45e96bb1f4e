"""Sequence numbers, with which a repeated write takes effect only once.

Rules of this file:

- A number belongs to one operation. The log contains a digest of the operation, so that the same
  number with a different operation is refused. The digest is computed from the operation, not from
  the frame, so it does not depend on the encoding. It leaves out what the node has added: its
  settings, and the texts of its errors.
- Reads ignore these fields, because repeating a read is harmless.
"""

from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from raftcache.common.process.progress import with_progress
from raftcache.operations import AnyWire
from raftcache.store.model.commands import (
    READS,
    Append,
    Batch,
    Fenced,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Mutation,
    Operation,
    RejectedOperation,
    TransactionChunk,
    Txn,
    Unnumbered,
    command_digest,
    contains,
)

from .refusals import FieldError

_WHOLES = frozenset({Batch, IdempotentBatch, Txn, Group, TransactionChunk})
_ADDED_BY_NODE: Final[dict[type, dict[str, Any]]] = {
    Append: {"size_max": 2**20},
    RejectedOperation: {"message": ""},
}
"""The fields that do not come from the request, with the values that the digest uses instead.
The value of ``size_max`` is the default, which most digests in the stored data of 0.2.0 have.
"""
_WITH_ADDED_FIELDS: Final = frozenset(_ADDED_BY_NODE)
_MAY_HAVE_ADDED_FIELDS: Final = _WITH_ADDED_FIELDS | _WHOLES | {Fenced}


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
    """Return the digest of an operation, which is the same on every node."""
    if type(mutation) in _MAY_HAVE_ADDED_FIELDS and contains(
        getattr(mutation, "ops", [mutation]), _WITH_ADDED_FIELDS
    ):
        mutation = _without_added_fields(mutation)
    return command_digest(mutation)


def _without_added_fields(command: Unnumbered) -> Unnumbered:
    kind = type(command)
    if kind in _ADDED_BY_NODE:
        return replace(command, **_ADDED_BY_NODE[kind])
    if type(command) is Fenced:
        return replace(command, op=_without_added_fields(command.op))
    if kind not in _WHOLES:
        return command
    parts = {
        name: tuple(map(_without_added_fields, with_progress(getattr(command, name))))
        for name in (("then", "otherwise") if kind is Txn else ("ops",))
    }
    return replace(command, **parts)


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
    """Refuse fields that would have no effect, because the client expects an effect."""
    if wire.ack is not UNSET:
        raise FieldError("bad_request", "`ack` needs `seq`, and `session`")
    if wire.session is not UNSET and not getattr(wire, "bind", False):
        raise FieldError("bad_request", "`session` needs `seq`: the number of this operation")
