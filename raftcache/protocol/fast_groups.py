"""A faster decoder for the common operations and conditions of a MessagePack group.

A single typed msgspec call decodes and validates an operation together with its action. An
operation that is invalid or has additional fields falls back to the general decoder, which also
produces the error messages. The rest of its group still uses the fast path. Tests check that both
decoders give the same results.
"""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from raftcache.limits import INT64_MAX, INT64_MIN
from raftcache.operations import HELD_PREFIX, Key, TimeToLive
from raftcache.store.collections.actions import CollectionType, ReadAction, WriteAction
from raftcache.store.collections.execute import check
from raftcache.store.collections.outcome import RefusedActionError
from raftcache.store.model import commands
from raftcache.store.model.commands import BranchOperation, Compare, CompareSign

from .schema import UNDECODABLE

_Integer = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]


class _Plain(msgspec.Struct, gc=False, tag_field="op", forbid_unknown_fields=True):
    """An operation. Its method ``build`` returns None if it needs the general decoder."""


class PlainGroup(_Plain, tag="group"):
    """A nested group. The caller checks the limits of groups before it decodes the contents."""

    do: Raw
    compare: Raw = UNSET  # type: ignore[assignment] # msgspec has no unions with Raw

    def build(self) -> "PlainGroup":
        """Return the group itself."""
        return self


class _CollectionWrite(_Plain, tag="collection"):
    key: Key
    type: CollectionType
    action: WriteAction
    quiet: bool = False

    def build(self) -> BranchOperation | None:
        if self.key.startswith(HELD_PREFIX):
            return None
        check(self.type, self.action)
        return commands.CollectionWrite(self.key, self.type, self.action, self.quiet)


class _CollectionRead(_Plain, tag="collection_read"):
    key: Key
    action: ReadAction
    type: CollectionType | None = None

    def build(self) -> BranchOperation:
        check(self.type, self.action)
        return commands.CollectionRead(self.key, self.type, self.action)


class _Set(_Plain, tag="set"):
    key: Key
    value: bytes
    ttl_ms: TimeToLive | UnsetType = UNSET

    def build(self) -> BranchOperation:
        if self.ttl_ms is UNSET:
            return commands.Set(self.key, self.value)
        return commands.SetExpiring(self.key, self.value, self.ttl_ms)


class _Incr(_Plain, tag="incr"):
    key: Key
    by: _Integer = 1
    strict: bool = False

    def build(self) -> BranchOperation:
        return (commands.IncrStrictly if self.strict else commands.Incr)(self.key, self.by)


class _SetDeadline(_Plain, tag="set_deadline"):
    key: Key
    ttl_ms: _Integer | None

    def build(self) -> BranchOperation:
        return commands.SetDeadline(self.key, self.ttl_ms)


class _Delete(_Plain, tag="delete"):
    key: Key

    def build(self) -> BranchOperation:
        return commands.Delete(self.key)


class _Get(_Plain, tag="get"):
    key: Key

    def build(self) -> BranchOperation:
        return commands.Get(self.key)


class _Stat(_Plain, tag="stat"):
    key: Key

    def build(self) -> BranchOperation:
        return commands.Stat(self.key)


class _Condition(msgspec.Struct, gc=False, forbid_unknown_fields=True):
    key: Key
    field: Literal["exists", "mod_rev", "create_rev", "key_version", "deadline_ms", "mark"]
    cmp: CompareSign
    to: Annotated[int, Meta(ge=0, le=INT64_MAX)] | bool


_OnKey = _CollectionWrite | _CollectionRead | _Set | _Incr | _SetDeadline | _Delete | _Get | _Stat
_decode_operation: Final = msgspec.msgpack.Decoder(_OnKey | PlainGroup).decode
_decode_condition: Final = msgspec.msgpack.Decoder(_Condition).decode
_INVALID: Final = (*UNDECODABLE, RefusedActionError)


def plain_operation(raw: Raw, value_bytes: int) -> BranchOperation | PlainGroup | None:
    """Decode a common, valid operation of a group. Otherwise return None.

    ``value_bytes`` is the maximum size of a value or an element. Only an operation that is longer
    than this limit can contain a value that exceeds it.
    """
    if len(raw) > value_bytes:
        return None
    try:
        operation: BranchOperation | PlainGroup | None = _decode_operation(raw).build()
    except _INVALID:
        return None
    return operation


def plain_condition(raw: Raw) -> Compare | None:
    """Decode a valid condition on a key's existence or metadata. Otherwise return None."""
    try:
        wire = _decode_condition(raw)
    except UNDECODABLE:
        return None
    if wire.field == "exists":
        is_valid = type(wire.to) is bool and wire.cmp in {"=", "!="}
    else:
        is_valid = type(wire.to) is int
    return Compare(wire.key, wire.field, wire.cmp, wire.to) if is_valid else None
