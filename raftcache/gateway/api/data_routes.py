"""Lists keys, and changes many keys in one request."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Annotated, Final

import msgspec
from msgspec import UNSET, Meta, UnsetType

from raftcache.client import Fence, Fenced, Get, Item, Operation, Outcome, RequestError
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.json_text import Text, text_of
from raftcache.gateway.http.responses import HttpError, error_of, result_of
from raftcache.gateway.http.urls import checked_prefix, seconds_of
from raftcache.limits import INT64_MAX
from raftcache.settings import DEFAULTS

from .context import Context
from .fences import FenceQuery
from .key_routes import TTL, key_of
from .operations import (
    AnyComparison,
    AnyOperation,
    Number,
    Result,
    comparison_for_client,
    results_of,
)

_VALUES_IN_BODY: Final = 3
"""A body has room for a compared value and a new value, both in base64."""
_LIST_MAX: Final = 1_000


class KeysQuery(msgspec.Struct, frozen=True):
    """The query for a list of keys."""

    prefix: Annotated[bytes, Meta(description="Only keys with this prefix.")] = b""
    after: Annotated[bytes, Meta(description="Only keys that are listed after this key.")] = b""
    limit: Annotated[int, Meta(ge=1, le=10_000, description="The maximum number of keys.")] = 1_000
    values: Annotated[
        bool, Meta(description="Whether to return the values, too. Collections are then left out.")
    ] = False
    reverse: Annotated[bool, Meta(description="Whether the last key comes first.")] = False
    at_rev: (
        Annotated[
            int,
            Meta(
                ge=1,
                le=INT64_MAX,
                description="The state at this revision. With `at_rev` of the first page, all"
                " pages show the same state.",
            ),
        ]
        | None
    ) = None


class KeyItem(msgspec.Struct, frozen=True, omit_defaults=True):
    """A key in a list."""

    key: Text
    mod_rev: int
    """The revision of the last change, which is also the key's `ETag`."""
    create_rev: int
    key_version: int
    value: Text | UnsetType = UNSET
    ttl_ms: int | UnsetType = UNSET
    """The remaining time to live, if the key expires."""
    bound: bool = False
    """Whether the key is deleted when the session of a client ends."""
    type: str = "string"
    """For a collection of the Redis gateway: `list`, `hash`, `set`, `zset` or `stream`."""
    length: int | None = None
    """The number of elements of a collection."""


class KeyPage(msgspec.Struct, frozen=True):
    """Keys in the order of their bytes."""

    keys: list[KeyItem]
    more: bool
    """Whether keys follow. For the next page, send the last key as `after`, and `at_rev`."""
    at_rev: int
    """The revision of this state. A watch continues from the next revision."""


class IncrQuery(FenceQuery, frozen=True):
    """The query of an addition."""

    by: Annotated[Number, Meta(description="What to add; it may be negative.")] = 1
    ttl: TTL | None = None


class Sum(msgspec.Struct, frozen=True):
    """The result of an addition."""

    value: int


class Batch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Independent operations."""

    ops: Annotated[list[AnyOperation], Meta(max_length=_LIST_MAX)]


class BatchResults(msgspec.Struct, frozen=True):
    """The results of a batch, in the order of its operations."""

    results: list[Result]


class Transaction(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"or_else": "else"}
):
    """Operations that take effect together: `then` if all comparisons hold, otherwise `else`."""

    compare: Annotated[list[AnyComparison], Meta(max_length=_LIST_MAX)] = []
    then: Annotated[list[AnyOperation], Meta(max_length=_LIST_MAX)] = []
    or_else: Annotated[list[AnyOperation], Meta(max_length=_LIST_MAX)] = []


class TransactionResults(msgspec.Struct, frozen=True):
    """Whether the comparisons held, and the results of the operations that were executed."""

    succeeded: bool
    results: list[Result]


async def keys(context: Context, call: RouteCall) -> KeyPage:
    """Return a page of keys."""
    query: KeysQuery = call.query
    requested = context.client.range(
        checked_prefix(query.prefix),
        after=checked_prefix(query.after) or None,
        limit=query.limit,
        keys_only=not query.values,
        reverse=query.reverse,
        at_rev=query.at_rev,
    )
    try:
        page = await result_of(requested, is_read=True)
    except HttpError as error:
        if error.status is HTTPStatus.BAD_REQUEST and query.at_rev is not None:
            message = f"there is no revision {query.at_rev} yet"
            raise HttpError(HTTPStatus.NOT_FOUND, message) from None
        raise
    keys = [_item(item, with_value=query.values) for item in page.items]
    return KeyPage(keys, page.more, page.at_rev)


async def incr(context: Context, call: RouteCall) -> Sum:
    """Add to the integer in a key."""
    query: IncrQuery = call.query
    ttl = None if query.ttl is None else seconds_of(query.ttl)
    value = await result_of(context.client.incr(key_of(call), query.by, ttl=ttl, fence=query.fence))
    return Sum(value)


async def batch(context: Context, call: RouteCall) -> BatchResults:
    """Execute independent operations."""
    example = '{"ops": [{"op": "set", "key": "a", "value": "1"}]}'
    ops = (await call.document(Batch, _body_bytes_max(context), example)).ops
    outcomes = await result_of(
        context.client.batch([_fenced(operation, call.query.fence) for operation in ops]),
        is_read=not any(operation.row.writes for operation in ops),
    )
    _require_fence_held(ops, outcomes)
    return BatchResults(results_of(ops, outcomes))


async def txn(context: Context, call: RouteCall) -> TransactionResults:
    """Execute a transaction."""
    example = '{"then": [{"op": "set", "key": "a", "value": "1"}]}'
    txn = await call.document(Transaction, _body_bytes_max(context), example)
    result = await result_of(
        context.client.txn(
            [comparison_for_client(comparison) for comparison in txn.compare],
            [operation.for_client() for operation in txn.then],
            [operation.for_client() for operation in txn.or_else],
            fence=call.query.fence,
        )
    )
    executed = txn.then if result.succeeded else txn.or_else
    results = results_of(executed, result.results)
    return TransactionResults(result.succeeded, results)


def _fenced(operation: AnyOperation, fence: Fence | None) -> Operation:
    plain = operation.for_client()
    if fence is None or isinstance(plain, Get):
        return plain
    return msgspec.structs.replace(plain, fence=fence)


def _require_fence_held(ops: Sequence[AnyOperation], outcomes: Sequence[Outcome]) -> None:
    """Fail the whole batch if its fence has refused its writes.

    A batch is one log entry. So the fence holds for all writes or for none, unless one of them
    deletes the key of the fence.
    """
    writes = [outcome for op, outcome in zip(ops, outcomes, strict=True) if op.row.writes]
    refusal = next((outcome for outcome in writes if isinstance(outcome, Fenced)), None)
    if refusal is not None and all(isinstance(outcome, RequestError) for outcome in writes):
        raise error_of(refusal, is_read=False)


def _item(item: Item[bytes], *, with_value: bool) -> KeyItem:
    value = text_of(item.value) if with_value else UNSET
    ttl_ms = UNSET if item.ttl is None else round(item.ttl * 1_000)
    revisions = item.mod_rev, item.create_rev, item.key_version
    is_bound = bool(item.session)
    return KeyItem(text_of(item.key), *revisions, value, ttl_ms, is_bound, item.type, item.length)


def _body_bytes_max(context: Context) -> int:
    """Return the maximum length of a batch or transaction; ``limits.request`` may be lower."""
    return max(DEFAULTS.request_bytes, _VALUES_IN_BODY * context.settings.value_bytes)
