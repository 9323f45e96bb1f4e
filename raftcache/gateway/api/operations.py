"""The operations of batches and transactions in JSON, named as in docs/reference/protocol.md.

Each class declares which fields HTTP offers, and is its schema in the OpenAPI description. The
conversions for the client library and the results follow from the table of operations.
"""

from collections.abc import Sequence
from typing import Annotated, Any, Final, Literal, TypeAlias, get_args

import msgspec
from msgspec import UNSET, Meta, UnsetType

from ...client import Compare, Operation, Outcome, Record, RequestError
from ...limits import INT64_MAX, INT64_MIN, TTL_MS_MAX
from ...operations import OPERATIONS, OperationType
from ..http.json_text import Binary, BinaryKey, Key, Text, bytes_of, text_of

Number: TypeAlias = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]
Revision: TypeAlias = Annotated[int, Meta(ge=0, le=INT64_MAX)]
TimeToLive: TypeAlias = Annotated[
    int, Meta(ge=1, le=TTL_MS_MAX, description="Time to live in milliseconds.")
]

_CLIENT_CLASSES: Final[dict[str, type[Operation]]] = {kind.op: kind for kind in get_args(Operation)}


class _Operation(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="op"):
    key: Key

    @property
    def row(self) -> OperationType:
        """Its row in the table of operations."""
        return OPERATIONS[str(self.__struct_config__.tag)]

    def for_client(self) -> Operation:
        """Return it for the client library, which has the same fields, but a TTL in seconds."""
        fields = {name: _decoded(getattr(self, name)) for name in self.__struct_fields__}
        if getattr(self, "ttl_ms", None) == "keep":
            del fields["ttl_ms"]
            fields["keep_ttl"] = True
        elif "ttl_ms" in fields:
            ttl_ms = fields.pop("ttl_ms")
            fields["ttl"] = None if ttl_ms is None else ttl_ms / 1_000
        return _CLIENT_CLASSES[self.row.name](**fields)


class GetKey(_Operation, frozen=True, tag="get"):
    """Read a key."""


class SetKey(_Operation, frozen=True, tag="set"):
    """Write a key, if its present revision and value are the given ones."""

    value: Text
    ttl_ms: TimeToLive | Literal["keep"] | None = None
    """keep: an existing key keeps its time to live."""
    if_mod_rev: Revision | None = None
    """0: the key must not exist."""
    if_value: Text | None = None


class DeleteKey(_Operation, frozen=True, tag="delete"):
    """Delete a key, if its present revision and value are the given ones."""

    if_mod_rev: Revision | None = None
    if_value: Text | None = None


class IncrKey(_Operation, frozen=True, tag="incr"):
    """Add ``by`` to an integer. A missing key counts as 0, and only then gets the time to live."""

    by: Number = 1
    ttl_ms: TimeToLive | None = None


class ExpireKey(_Operation, frozen=True, tag="expire"):
    """Set the time to live of a key. null: it does not expire."""

    ttl_ms: TimeToLive | None


class IncrFloatKey(_Operation, frozen=True, tag="incr_float"):
    """Add ``by`` to a decimal number. A missing key counts as 0."""

    by: float


class AppendKey(_Operation, frozen=True, tag="append"):
    """Write bytes at the end of a value, or at an offset. A missing key counts as empty."""

    value: Text
    offset: Annotated[int, Meta(ge=0, le=INT64_MAX)] | None = None


class CopyKey(_Operation, frozen=True, tag="copy"):
    """Give the target the value and the time to live of a key."""

    target: Key
    move: bool = False
    """Delete the key afterwards."""
    replace: bool = True
    """false: only if the target does not exist."""


AnyOperation: TypeAlias = (
    GetKey | SetKey | DeleteKey | IncrKey | ExpireKey | IncrFloatKey | AppendKey | CopyKey
)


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
    return Compare(bytes_of(comparison.key), field, comparison.cmp, _decoded(comparison.to))


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of one operation. Its other fields depend on the operation."""

    ok: bool
    """Whether the operation succeeded. If not, it had no effect."""
    found: bool | UnsetType = UNSET
    """`get`, `expire`: whether the key exists."""
    value: Text | int | float | UnsetType | None = UNSET
    """`get`: the value; `incr`, `incr_float`: the sum."""
    size: int | UnsetType = UNSET
    """`append`: the length of the value in bytes."""
    copied: bool | UnsetType = UNSET
    """`copy`: whether the key existed, and the target could be written."""
    deleted: bool | UnsetType = UNSET
    """`delete`: whether the key existed."""
    mod_rev: int | UnsetType = UNSET
    """`set`, `get`, and the error `conflict`: the revision of the key."""
    create_rev: int | UnsetType = UNSET
    key_version: int | UnsetType = UNSET
    ttl_ms: int | UnsetType | None = UNSET
    """`get`: the remaining time to live; null: the key does not expire."""
    error: str | UnsetType = UNSET
    """The code of the error, as in docs/reference/protocol.md."""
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
    return Result(ok=True, **{operation.row.result: outcome})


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


def _decoded(value: Any) -> Any:
    """Return a key or value as bytes, and any other field as it is."""
    return bytes_of(value) if isinstance(value, str | Binary | BinaryKey) else value
