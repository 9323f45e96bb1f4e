"""The operations of batches and transactions in JSON, with the field names of docs/protocol.md."""

from collections.abc import Sequence
from typing import Annotated, Any, Literal, TypeAlias

import msgspec
from msgspec import UNSET, Meta, UnsetType

from ...client import (
    Compare,
    Delete,
    Expire,
    Get,
    Incr,
    Operation,
    Outcome,
    Record,
    RequestError,
)
from ...client import Set as ClientSet
from ...operations import OPERATIONS, TTL_MS_MAX
from ..http.json_text import (
    Key,
    Text,
    bytes_of,
    text_of,
)
from ..http.urls import REVISION_MAX

Number: TypeAlias = Annotated[int, Meta(ge=-REVISION_MAX - 1, le=REVISION_MAX)]
Revision: TypeAlias = Annotated[int, Meta(ge=0, le=REVISION_MAX)]
TimeToLive: TypeAlias = Annotated[
    int, Meta(ge=1, le=TTL_MS_MAX, description="Time to live in milliseconds.")
]


class _Operation(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="op"):
    key: Key


class GetKey(_Operation, frozen=True, tag="get"):
    """Read a key."""

    def for_client(self) -> Operation:
        """Return the operation for the client library."""
        return Get(bytes_of(self.key))


class SetKey(_Operation, frozen=True, tag="set"):
    """Write a key, if its present revision and value are the given ones."""

    value: Text
    ttl_ms: TimeToLive | None = None
    if_mod_rev: Revision | None = None
    """0: the key must not exist."""
    if_value: Text | None = None

    def for_client(self) -> Operation:
        """Return the operation for the client library."""
        return ClientSet(
            bytes_of(self.key),
            bytes_of(self.value),
            self.if_mod_rev,
            _optional(self.if_value),
            _seconds(self.ttl_ms),
        )


class DeleteKey(_Operation, frozen=True, tag="delete"):
    """Delete a key, if its present revision and value are the given ones."""

    if_mod_rev: Revision | None = None
    if_value: Text | None = None

    def for_client(self) -> Operation:
        """Return the operation for the client library."""
        return Delete(bytes_of(self.key), self.if_mod_rev, _optional(self.if_value))


class IncrKey(_Operation, frozen=True, tag="incr"):
    """Add ``by`` to an integer. A missing key counts as 0, and only then gets the time to live."""

    by: Number = 1
    ttl_ms: TimeToLive | None = None

    def for_client(self) -> Operation:
        """Return the operation for the client library."""
        return Incr(bytes_of(self.key), self.by, _seconds(self.ttl_ms))


class ExpireKey(_Operation, frozen=True, tag="expire"):
    """Set the time to live of a key. null: it does not expire."""

    ttl_ms: TimeToLive | None

    def for_client(self) -> Operation:
        """Return the operation for the client library."""
        return Expire(bytes_of(self.key), _seconds(self.ttl_ms))


AnyOperation: TypeAlias = GetKey | SetKey | DeleteKey | IncrKey | ExpireKey


class _Comparison(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="field"):
    key: Key
    cmp: Literal["=", "!=", "<", ">"]


class CompareValue(_Comparison, frozen=True, tag="value"):
    """Compare the value of a key. It does not hold if the key does not exist."""

    to: Text


class CompareExists(_Comparison, frozen=True, tag="exists"):
    """Compare whether a key exists."""

    cmp: Literal["=", "!="]
    to: bool


class CompareModRev(_Comparison, frozen=True, tag="mod_rev"):
    """Compare the revision of the last change. 0: the key does not exist."""

    to: Revision


class CompareCreateRev(_Comparison, frozen=True, tag="create_rev"):
    """Compare the revision at which a key was created. 0: it does not exist."""

    to: Revision


class CompareKeyVersion(_Comparison, frozen=True, tag="key_version"):
    """Compare the number of changes since a key was created. 0: it does not exist."""

    to: Revision


AnyComparison: TypeAlias = (
    CompareValue | CompareExists | CompareModRev | CompareCreateRev | CompareKeyVersion
)


def comparison_for_client(comparison: AnyComparison) -> Compare:
    """Return a comparison for the client library."""
    field: Any = comparison.__struct_config__.tag
    to = bytes_of(comparison.to) if isinstance(comparison, CompareValue) else comparison.to
    return Compare(bytes_of(comparison.key), field, comparison.cmp, to)


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of one operation. Its other fields depend on the operation."""

    ok: bool
    """Whether the operation succeeded. If not, it had no effect."""
    found: bool | UnsetType = UNSET
    """`get`, `expire`: whether the key exists."""
    value: Text | int | UnsetType | None = UNSET
    """`get`: the value; `incr`: the sum."""
    deleted: bool | UnsetType = UNSET
    """`delete`: whether the key existed."""
    mod_rev: int | UnsetType = UNSET
    """`set`, `get`, and the error `conflict`: the revision of the key."""
    create_rev: int | UnsetType = UNSET
    key_version: int | UnsetType = UNSET
    ttl_ms: int | UnsetType | None = UNSET
    """`get`: the remaining time to live; null: the key does not expire."""
    error: str | UnsetType = UNSET
    """The code of the error, as in docs/protocol.md."""
    message: str | UnsetType = UNSET


def results_of(operations: Sequence[AnyOperation], outcomes: Sequence[Outcome]) -> list[Result]:
    """Return the results of operations from what the client library returned."""
    return [_result(*pair) for pair in zip(operations, outcomes, strict=True)]


def _result(operation: AnyOperation, outcome: Any) -> Result:
    if isinstance(outcome, RequestError):
        mod_rev = outcome.extra.get("mod_rev", UNSET)
        return Result(ok=False, error=outcome.code, message=outcome.message, mod_rev=mod_rev)
    if isinstance(operation, GetKey):
        return _read(outcome)
    return Result(ok=True, **{OPERATIONS[str(operation.__struct_config__.tag)].result: outcome})


def _read(record: Record[bytes] | None) -> Result:
    if record is None:
        return Result(ok=True, found=False, value=None)
    return Result(
        ok=True,
        found=True,
        value=text_of(record.value),
        mod_rev=record.mod_rev,
        create_rev=record.create_rev,
        key_version=record.key_version,
        ttl_ms=None if record.ttl is None else round(record.ttl * 1_000),
    )


def _seconds(ttl_ms: int | None) -> float | None:
    return None if ttl_ms is None else ttl_ms / 1_000


def _optional(text: Text | None) -> bytes | None:
    return None if text is None else bytes_of(text)
