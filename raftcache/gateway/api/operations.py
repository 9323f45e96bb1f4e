"""The operations of batches and transactions in JSON, named as in docs/reference/protocol.md.

HTTP offers the operations of the client's batches. Their classes, which are also their schemas in
the OpenAPI description, and their results follow from the table of operations.
"""

from collections.abc import Sequence
from functools import reduce
from operator import or_
from types import UnionType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    Literal,
    TypeAlias,
    Union,
    get_args,
    get_origin,
)

import msgspec
from msgspec import UNSET, Meta, UnsetType, structs

from raftcache import operations as protocol
from raftcache.client import Client, Compare, Operation, Outcome, Record, RequestError
from raftcache.gateway.http.json_text import Binary, BinaryKey, Key, Text, bytes_of, text_of
from raftcache.limits import INT64_MAX, INT64_MIN, TTL_MS_MAX
from raftcache.operations import OPERATIONS, OperationType

Number: TypeAlias = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]
Revision: TypeAlias = Annotated[int, Meta(ge=0, le=INT64_MAX)]
TimeToLive: TypeAlias = Annotated[
    int, Meta(ge=1, le=TTL_MS_MAX, description="Time to live in milliseconds.")
]

_CLIENT_CLASSES: Final[dict[str, type[Operation]]] = {kind.op: kind for kind in get_args(Operation)}
_NOT_OFFERED: Final = {"fence", "sliding", "bind", "keep_ttl"}
_TYPES: Final[dict[Any, Any]] = {protocol.Text: Text, protocol.TimeToLive: TimeToLive}
"""Maps types of the protocol to their replacements in HTTP."""
_OWN_TYPES: Final[dict[tuple[str, str], Any]] = {
    ("set", "ttl_ms"): TimeToLive | Literal["keep"],
    ("incr_float", "by"): float,
}


class _Operation(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="op"):
    @property
    def row(self) -> OperationType:
        """Its row in the table of operations."""
        return OPERATIONS[str(self.__struct_config__.tag)]

    def for_client(self) -> Operation:
        """Return the operation of the client library: the same fields, but a TTL in seconds."""
        fields = {name: _decoded(getattr(self, name)) for name in self.__struct_fields__}
        if getattr(self, "ttl_ms", None) == "keep":
            del fields["ttl_ms"]
            fields["keep_ttl"] = True
        elif "ttl_ms" in fields:
            ttl_ms = fields.pop("ttl_ms")
            fields["ttl"] = None if ttl_ms is None else ttl_ms / 1_000
        return _CLIENT_CLASSES[self.row.name](**fields)


def _operation_class(name: str) -> type[msgspec.Struct]:
    """Return the class of an operation, with the fields of its request that the client has too."""
    request = OPERATIONS[name].request
    client_class = _CLIENT_CLASSES[name]
    offered = {"ttl_ms", *client_class.__struct_fields__} - _NOT_OFFERED
    fields = [_field(name, field) for field in structs.fields(request) if field.name in offered]
    description = (request.__doc__ or "").partition("\n")[0]
    class_name = f"{client_class.__name__}Key"
    return msgspec.defstruct(
        class_name, fields, bases=(_Operation,), tag=name, namespace={"__doc__": description}
    )


def _field(op: str, field: structs.FieldInfo) -> tuple[str, Any, Any]:
    """Return the name, type and default of a field over HTTP, where an optional one may be null."""
    is_union = get_origin(field.type) in {Union, UnionType}
    variants = get_args(field.type) if is_union else (field.type,)
    kinds = [_TYPES.get(variant, variant) for variant in variants if variant is not UnsetType]
    if field.name == "key" or field.name in OPERATIONS[op].more_keys:
        kinds = [Key]
    elif variants[0] == Revision:
        kinds = [Revision]  # and no string of digits
    kind = _OWN_TYPES.get((op, field.name)) or reduce(or_, kinds)
    if field.default is UNSET:
        return field.name, kind | None, None
    return field.name, kind, field.default


if TYPE_CHECKING:
    AnyOperation: TypeAlias = _Operation
else:
    AnyOperation = reduce(or_, map(_operation_class, _CLIENT_CLASSES))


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


class _CommonResult(msgspec.Struct, frozen=True, omit_defaults=True):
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


def _other_results() -> list[tuple[str, Any, Any]]:
    """Return the fields of results that are not declared above, with the client's types."""
    return [
        (result, getattr(Client, name).__annotations__["return"] | UnsetType, UNSET)
        for name in _CLIENT_CLASSES
        if (result := OPERATIONS[name].result) not in {"", *_CommonResult.__struct_fields__}
    ]


if TYPE_CHECKING:
    Result: TypeAlias = _CommonResult
else:
    Result = msgspec.defstruct(
        "Result",
        _other_results(),
        bases=(_CommonResult,),
        namespace={"__doc__": _CommonResult.__doc__},
    )


def results_of(operations: Sequence[AnyOperation], outcomes: Sequence[Outcome]) -> list[Result]:
    """Return the results of operations from what the client library returned."""
    return [_result(*pair) for pair in zip(operations, outcomes, strict=True)]


def _result(operation: AnyOperation, outcome: Any) -> Result:
    if isinstance(outcome, RequestError):
        mod_rev = outcome.extra.get("mod_rev", UNSET)
        return Result(ok=False, error=outcome.code, message=outcome.message, mod_rev=mod_rev)
    if operation.row.name == "get":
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
