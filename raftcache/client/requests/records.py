"""The data types of the client API: records, pages, events and operations.

All are immutable. Keys are returned as bytes. Values are returned in the type that the client's
codec decodes to; the default is bytes.
"""

from collections.abc import Iterator
from typing import Any, ClassVar, Generic, Literal, TypeAlias

import msgspec

from raftcache.errors import RequestError

from . import maps
from .durations import ttl_ms_of
from .value_codecs import Codec, Seconds, Text, V, as_bytes, encoded, require_int


class Record(msgspec.Struct, Generic[V], frozen=True):
    """A key's value, revisions and TTL."""

    value: V
    mod_rev: int
    """The revision of the last change to the key. Use it as ``if_mod_rev``."""
    create_rev: int
    """The revision at which the key was created. A key that is deleted and created again gets a new
    ``create_rev``."""
    key_version: int
    """The number of changes since the key was created, including its creation: 1 for a new key."""
    ttl: float | None = None
    """The remaining time to live in seconds when the key was read. None: the key has no TTL."""
    session: int = 0
    """The ID of the session that the key is bound to, or 0 if the key is not bound.

    A bound key is deleted when its session ends.
    """


class Written(msgspec.Struct, frozen=True):
    """The result of a write: the new revision of the key, and whether the key was created."""

    mod_rev: int
    created: bool


class Item(msgspec.Struct, Generic[V], frozen=True):
    """One key of a range. It can be unpacked as ``key, value``.

    ``ttl`` and ``session`` may be missing if the key has changed since the revision that is read.
    That can happen in a ``range`` with ``at_rev``, and after the first page of ``items``.
    """

    key: bytes
    value: V
    """Empty bytes if only keys were requested."""
    mod_rev: int
    create_rev: int
    key_version: int
    ttl: float | None = None
    """The remaining time to live in seconds when the key was read. None: the key has no TTL."""
    session: int = 0
    """The ID of the session that the key is bound to, or 0 if the key is not bound.

    A bound key is deleted when its session ends.
    """
    type: str = "string"
    """The type of the value: ``string``, ``list``, ``hash``, ``set``, ``zset`` or ``stream``.

    All types except ``string`` are Redis collections, which are listed only with ``keys_only``.
    """
    length: int | None = None
    """The number of elements of a collection."""
    size: int | None = None
    """The bytes that the elements of a collection take."""

    def __iter__(self) -> Iterator[Any]:
        """Yield the key and the value."""
        return iter((self.key, self.value))


class StrItem(Item[V], frozen=True):
    """An :class:`Item` whose key is a str."""

    key: str  # type: ignore[assignment]


class Page(msgspec.Struct, Generic[V], frozen=True):
    """One page of a range, in the snapshot at revision ``at_rev``.

    If ``more`` is true, more keys follow. To get the next page of the same snapshot, pass
    ``after=page.items[-1].key, at_rev=page.at_rev``.
    """

    items: tuple[Item[V], ...]
    count: int
    more: bool
    at_rev: int


class Member(msgspec.Struct, frozen=True):
    """A member of the cluster's configuration."""

    id: str
    incarnation: int
    peer: str
    client: str
    role: str


class Event(msgspec.Struct, Generic[V], frozen=True):
    """A change that a watch returns."""

    kind: Literal["set", "delete", "expire", "evict"]
    key: bytes
    value: V | None
    """The new value if ``kind`` is "set" and ``type`` is "string", otherwise None."""
    rev: int
    """The revision of the change. All changes of a transaction have the same revision."""
    prev: V | None = None
    """The previous value, if the watch was started with ``prev`` and the key existed."""
    is_last: bool = True
    """Whether this is the last event of its revision in this watch. A consumer that stores ``rev``
    only after such an event can resume from ``rev + 1`` without losing or repeating an event."""
    type: str = "string"
    """The type of the new value, as in :class:`Item`."""
    length: int | None = None
    """The new number of elements of a collection."""


class Fence(msgspec.Struct, frozen=True):
    """A condition on a write: the key of a lock must still exist with this ``create_rev``.

    It rejects writes from a client that has lost the lock without noticing.
    """

    key: bytes
    create_rev: int


class LockFence(Fence, frozen=True):
    """The fence of a lock. Its key includes the namespace prefix, so it works in any namespace."""

    def __eq__(self, other: object) -> bool:
        """Compare this fence with any fence."""
        if not isinstance(other, Fence):
            return NotImplemented
        return (self.key, self.create_rev) == (other.key, other.create_rev)

    def __hash__(self) -> int:
        """Return the hash of an equal :class:`Fence`."""
        return hash(Fence(self.key, self.create_rev))


class WholeKeyFields(dict[str, Any]):
    """The fields of a :class:`LockFence`, to which a namespace does not add its prefix."""


class Get(msgspec.Struct, frozen=True):
    """Read a key. The result is a :class:`Record`, or None if the key does not exist."""

    op: ClassVar[maps.OperationName] = "get"
    key: Text

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        return {"op": self.op, "key": as_bytes(self.key)}


class GetStored(Get, frozen=True):
    """Read a key without decoding its value."""


class Set(msgspec.Struct, frozen=True):
    """Write a key. The result is its new revision. See :meth:`Client.set` for the fields."""

    op: ClassVar[maps.OperationName] = "set"
    key: Text
    value: Any
    if_mod_rev: int | None = None
    if_value: Any = None
    ttl: Seconds | None = None
    sliding: bool = False
    """Each read of the key restarts its TTL."""
    bind: bool = False
    """The key is deleted when the session of the client ends."""
    fence: Fence | None = None
    keep_ttl: bool = False
    """An existing key keeps its TTL, and also its ``sliding`` and ``bind`` settings."""

    def fields(self, codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        key = as_bytes(self.key)
        fields: maps.Operation = {"op": self.op, "key": key, "value": encoded(codec, self.value)}
        if self.ttl is not None:
            fields["ttl_ms"] = ttl_ms_of(self.ttl)
        if self.sliding:
            fields["sliding"] = True
        if self.bind:
            fields["bind"] = True
        if self.keep_ttl:
            if self.ttl is not None or self.sliding or self.bind:
                raise ValueError("keep_ttl can't be combined with ttl, sliding or bind")
            fields["keep_ttl"] = True
        return with_fence(_with_conditions(fields, self, codec), self.fence)


class Delete(msgspec.Struct, frozen=True):
    """Delete a key. The result says whether it existed."""

    op: ClassVar[maps.OperationName] = "delete"
    key: Text
    if_mod_rev: int | None = None
    if_value: Any = None
    fence: Fence | None = None

    def fields(self, codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        fields: maps.Operation = {"op": self.op, "key": as_bytes(self.key)}
        return with_fence(_with_conditions(fields, self, codec), self.fence)


class Incr(msgspec.Struct, frozen=True):
    """Add ``by`` to an integer. The result is the sum. ``ttl`` applies only to a new key."""

    op: ClassVar[maps.OperationName] = "incr"
    key: Text
    by: int = 1
    ttl: Seconds | None = None
    fence: Fence | None = None

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        fields: maps.Operation = {
            "op": self.op,
            "key": as_bytes(self.key),
            "by": require_int("by", self.by),
        }
        if self.ttl is not None:
            fields["ttl_ms"] = ttl_ms_of(self.ttl)
        return with_fence(fields, self.fence)


class Expire(msgspec.Struct, frozen=True):
    """Set the TTL of a key; None removes it. The result says whether the key exists."""

    op: ClassVar[maps.OperationName] = "expire"
    key: Text
    ttl: Seconds | None
    fence: Fence | None = None

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        key = as_bytes(self.key)
        ttl_ms = None if self.ttl is None else ttl_ms_of(self.ttl)
        return with_fence({"op": self.op, "key": key, "ttl_ms": ttl_ms}, self.fence)


class IncrFloat(msgspec.Struct, frozen=True):
    """Add ``by`` to a decimal number. The result is the sum."""

    op: ClassVar[maps.OperationName] = "incr_float"
    key: Text
    by: float
    fence: Fence | None = None

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        if not isinstance(self.by, int | float):
            raise TypeError(f"by is {self.by!r}: it must be a number")
        fields: maps.Operation = {
            "op": self.op,
            "key": as_bytes(self.key),
            "by": b"%r" % float(self.by),
        }
        return with_fence(fields, self.fence)


class Append(msgspec.Struct, frozen=True):
    """Write bytes at the end of a value, or at ``offset``. The result is its new length."""

    op: ClassVar[maps.OperationName] = "append"
    key: Text
    value: Text
    """Bytes or text. The codec is not applied."""
    offset: int | None = None
    fence: Fence | None = None

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        fields: maps.Operation = {
            "op": self.op,
            "key": as_bytes(self.key),
            "value": as_bytes(self.value),
        }
        if self.offset is not None:
            fields["offset"] = require_int("offset", self.offset)
        return with_fence(fields, self.fence)


class Copy(msgspec.Struct, frozen=True):
    """Copy or move a key with its TTL to ``target``. The result says whether ``target`` was set."""

    op: ClassVar[maps.OperationName] = "copy"
    key: Text
    target: Text
    move: bool = False
    replace: bool = True
    fence: Fence | None = None

    def fields(self, _codec: Codec[Any]) -> maps.Operation:
        """Return the fields of the request."""
        fields: maps.Operation = {
            "op": self.op,
            "key": as_bytes(self.key),
            "target": as_bytes(self.target),
            "move": bool(self.move),
            "replace": bool(self.replace),
        }
        return with_fence(fields, self.fence)


Operation: TypeAlias = Get | Set | Delete | Incr | Expire | IncrFloat | Append | Copy
"""An operation in a batch, a pipeline or a transaction. ``op`` is its name in the protocol."""

Outcome: TypeAlias = Record[Any] | int | float | bool | RequestError | None
"""The outcome of one operation in :meth:`Client.batch`: its result, or the error object."""

Cmp: TypeAlias = Literal["=", "==", "!=", "<", ">"]


class Compare(msgspec.Struct, frozen=True):
    """A condition of a transaction: compares a ``field`` of a key with ``to``.

    The type of ``to`` depends on the field: a value for ``value``, an integer for ``mod_rev``,
    ``create_rev`` and ``key_version`` (0: the key does not exist), a bool for ``exists``.
    ``==`` is the same as ``=``.
    """

    key: Text
    field: Literal["value", "mod_rev", "create_rev", "key_version", "exists"]
    cmp: Cmp
    to: Any


class TxnResult(msgspec.Struct, frozen=True):
    """The result of a transaction: whether its conditions held, and a result for each operation."""

    succeeded: bool
    results: tuple[Record[Any] | int | float | bool | None, ...]


def with_fence(fields: maps.Operation, fence: Fence | None) -> maps.Operation:
    """Add a fence to the fields of a request, and return them."""
    if fence is None:
        return fields
    if not isinstance(fence, Fence):
        raise TypeError(f"fence is {fence!r}: it must be a Fence, such as a lock's held.fence")
    create_rev = require_int("create_rev", fence.create_rev)
    kind = WholeKeyFields if isinstance(fence, LockFence) else dict
    fields["fence"] = kind(key=as_bytes(fence.key), create_rev=create_rev)
    return fields


def _with_conditions(
    fields: maps.Operation, operation: Set | Delete, codec: Codec[Any]
) -> maps.Operation:
    if operation.if_mod_rev is not None:
        fields["if_mod_rev"] = require_int("if_mod_rev", operation.if_mod_rev)
    if operation.if_value is not None:
        fields["if_value"] = encoded(codec, operation.if_value)
    return fields
