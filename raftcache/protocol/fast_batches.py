"""A faster decoder for the most common batches and transactions: only ``set`` or only ``get``.

All others use the general decoder, which gives the same result and also explains errors.
Tests compare the two. Writes with consecutive sequence numbers become one command
(:class:`IdempotentBatch`).
"""

from typing import Annotated, Any, Final, cast

import msgspec
from msgspec import UNSET, Meta, UnsetType

from raftcache.limits import BATCH_OPS_MAX, INT64_MAX
from raftcache.operations import AnyWire, BatchWire, Key, Sequence, TimeToLive
from raftcache.store.model.commands import (
    Batch,
    Get,
    IdempotentBatch,
    IdempotentCommand,
    Operation,
    SetExpiring,
)
from raftcache.store.model.commands import Set as SetCommand
from raftcache.store.model.records import pack_digests

from .idempotency import digest_of
from .schema import UNDECODABLE

_Revision = Annotated[int, Meta(ge=0, le=INT64_MAX)]


class PlainSet(msgspec.Struct, gc=False, tag_field="op", tag="set", forbid_unknown_fields=True):
    """A ``set`` with only a key, a value, a time to live and a sequence number."""

    key: Key
    value: bytes
    ttl_ms: TimeToLive | UnsetType = UNSET
    seq: Sequence | UnsetType = UNSET


class _ListedSet(PlainSet, tag="set"):
    """In a list, it may also have a condition on its revision, as the data of a new job has."""

    if_mod_rev: _Revision = None  # type: ignore[assignment] # A request may not have null here.


class PlainGet(msgspec.Struct, gc=False, tag_field="op", tag="get", forbid_unknown_fields=True):
    """A ``get``."""

    key: Key


_Plain = Annotated[list[_ListedSet | PlainGet], Meta(min_length=1, max_length=BATCH_OPS_MAX)]
_decode_plain: Final = msgspec.msgpack.Decoder(_Plain).decode
_Keys = Annotated[list[Key], Meta(max_length=BATCH_OPS_MAX)]
_decode_keys: Final = msgspec.msgpack.Decoder(_Keys).decode


def plain_keys(raw: msgspec.Raw) -> list[bytes] | None:
    """Decode a MessagePack list of valid keys as bin. Otherwise return None."""
    try:
        keys: list[bytes] = _decode_keys(raw)
    except UNDECODABLE:
        return None
    return keys


def plain_batch(wire: BatchWire[Any, Any], value_bytes: int) -> Batch | IdempotentBatch | None:
    """Decode a MessagePack batch that has only such ``set`` or only ``get``. Otherwise return None.

    ``value_bytes`` is the maximum size of a value.
    """
    wires = _plain_wires(wire.ops)
    if set(map(type, wires)) == {PlainGet}:
        return Batch(tuple([Get(plain.key) for plain in wires]))
    if (sets := _sets_of(wires, value_bytes)) is None:
        return None
    seqs = [plain.seq for plain in wires]
    if seqs.count(UNSET) == len(seqs):
        return Batch(tuple(sets))
    return _idempotent_batch(wire, seqs, sets)


def plain_sets(raw: msgspec.Raw, value_bytes: int) -> tuple[SetCommand | SetExpiring, ...] | None:
    """Decode a MessagePack branch of a transaction that has only such ``set``, or return None."""
    wires = _plain_wires(raw)
    sets = _sets_of(wires, value_bytes)
    return tuple(sets) if sets and {plain.seq for plain in wires} == {UNSET} else None


def _plain_wires(raw: msgspec.Raw) -> list[Any]:
    """Return the operations of a list if all are plain, and otherwise none."""
    try:
        wires: list[Any] = _decode_plain(raw)
    except UNDECODABLE:
        return []
    return wires


def _sets_of(wires: list[Any], value_bytes: int) -> list[SetCommand | SetExpiring] | None:
    if set(map(type, wires)) != {_ListedSet}:
        return None
    if max([len(plain.value) for plain in wires]) > value_bytes:
        return None
    return [
        SetCommand(plain.key, plain.value, plain.if_mod_rev)
        if plain.ttl_ms is UNSET
        else SetExpiring(plain.key, plain.value, plain.ttl_ms, plain.if_mod_rev)
        for plain in wires
    ]


def combine_operations(operations: list[Operation]) -> Batch | IdempotentBatch:
    """Combine operations with consecutive sequence numbers into one command, or return a batch."""
    if set(map(type, operations)) == {IdempotentCommand}:
        numbered = cast("list[IdempotentCommand]", operations)
        first, count = numbered[0], len(numbered)
        seqs = [command.seq for command in numbered]
        if (
            count > 1
            and seqs == list(range(first.seq, first.seq + count))
            and all(
                (command.session, command.ack) == (first.session, first.ack) for command in numbered
            )
        ):
            digests = pack_digests([command.digest for command in numbered])
            ops: tuple[Any, ...] = tuple([command.op for command in numbered])
            return IdempotentBatch(first.session, first.seq, first.ack, digests, ops)
    return Batch(tuple(operations))


def _idempotent_batch(
    wire: AnyWire, seqs: list[Any], sets: list[SetCommand | SetExpiring]
) -> IdempotentBatch | None:
    first, count = seqs[0], len(seqs)
    if wire.seq is not UNSET or wire.session is UNSET or first is UNSET or count == 1:
        return None
    ack = 0 if wire.ack is UNSET else wire.ack
    if first <= ack or seqs != list(range(first, first + count)):
        return None
    digests = pack_digests([digest_of(command) for command in sets])
    return IdempotentBatch(wire.session, first, ack, digests, tuple(sets))
