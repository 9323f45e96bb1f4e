"""Builds the requests of all client methods, and converts their replies to results.

Both clients use this module and differ only in how they send the requests.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from operator import itemgetter
from typing import Any, Final, Generic, TypeAlias, TypeVar, get_args

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.errors import TooLarge
from raftcache.limits import BATCH_OPS_MAX, RANGE_LIMIT_DEFAULT
from raftcache.operations import WRITE_OPS

from . import maps
from . import wire_format as wire
from .records import Compare, Fence, Operation, Outcome, Page, TxnResult, with_fence
from .routing import ErrorReply, Kind, OkReply
from .routing import Outcome as Settled
from .value_codecs import Codec, Text, V, as_bytes

T = TypeVar("T")

Results: TypeAlias = list[Outcome]

PAGE_LIMIT: Final = RANGE_LIMIT_DEFAULT
OPERATIONS_MAX: Final = BATCH_OPS_MAX
_TCP_ENDPOINT: Final = re.compile(r"tcp://([^\s:/]+|\[[^\s/]+\]):\d{1,5}")
CLIENT_PORT_ADVICE: Final = (
    "use the client endpoint of a node, such as tcp://127.0.0.1:7401; `status` of the command line"
    " shows them"
)
_PORT_MAX: Final = 65_535
_NAMES: Final = [kind.__name__ for kind in get_args(Operation)]


class OneWrite(list[maps.Operation]):
    """Marks the operations of a batch as a single write, so that they share one sequence number."""

    __slots__ = ()


class RequestSpec(msgspec.Struct, Generic[T], frozen=True, gc=False):
    """A request before it has an ID, a deadline and a target node.

    ``read`` converts the reply to the method's result. If the request may be part of a batch,
    ``fields`` also has the ``op``.
    """

    op: str
    fields: maps.Operation
    kind: Kind
    read: Callable[[maps.Result], T]
    pinned: str | None = None
    """The only endpoint that may answer. None: any."""
    joins: bool = False
    """Whether the request can be sent in a batch with others."""
    reconnects: bool = True
    """False: the call fails when every node that may answer has refused its connection."""
    extend_deadline: Callable[[], Awaitable[float]] | None = None
    """Asked when the outcome of a numbered write is unknown at its deadline. It returns for how
    many further seconds the write is retried with the same number; 0: the call fails."""
    built_ms: float | None = None
    """When the operations were built, if a retry must report its wait in ``waited_ms``."""

    @property
    def any_node(self) -> bool:
        """Whether any node can answer as well as the leader."""
        return self.fields.get("read") == "local" or self.op == "watch"


class AtLeader(RequestSpec[T], frozen=True, gc=False):
    """A watch request that goes to the leader, although any node can serve a watch.

    Reads go to the leader too, so it already has every revision that a read has returned.
    """

    @property
    def any_node(self) -> bool:
        """False, because another node may be behind."""
        return False


PROBE: Final = RequestSpec("ping", {}, Kind.READ, wire.whole_reply, reconnects=False)
"""Measures the round trip. Any node answers it at once, also without a leader."""


class ClaimReply(msgspec.Struct, frozen=True):
    """The reply to ``claim_job`` (docs/reference/protocol.md)."""

    more: bool
    job: int | None = None
    attempt: int = 0
    create_rev: int = 0
    abandoned: bool = False


class NextJobReply(msgspec.Struct, frozen=True):
    """The reply to ``next_job``."""

    wait_ms: int | None
    time_ms: int
    at_rev: int


class RequestBuilder(Generic[V]):
    """Builds the requests of a client with this codec."""

    def __init__(self, codec: Codec[V]) -> None:
        self.codec = codec

    def get(
        self,
        key: Text,
        result_of: Callable[[bytes, maps.Result, Codec[V]], T],
        *,
        local: bool = False,
    ) -> RequestSpec[T]:
        """Build a ``get``. ``result_of`` converts the key and the reply to the result."""
        stored_key = as_bytes(key)
        fields: maps.Operation = {"op": "get", "key": stored_key}
        if local:
            fields["read"] = "local"

        def read(reply: maps.Result) -> T:
            return result_of(stored_key, reply, self.codec)

        return RequestSpec("get", fields, Kind.READ, read, None, not local)

    def write(self, operation: Operation, read: Callable[[maps.Result], T]) -> RequestSpec[T]:
        """Build the request of an operation that changes a key.

        ``read`` converts the reply into the result that the caller gets.
        """
        fields = operation.fields(self.codec)
        return RequestSpec(operation.op, fields, Kind.MUTATION, read, None, True)

    def batch(self, operations: Sequence[Operation]) -> RequestSpec[Results]:
        """Build a ``batch``. It counts as a read if it has only reads.

        Raises:
            TooLarge: A batch cannot have this many operations.
        """
        if len(operations) > OPERATIONS_MAX:
            raise TooLarge(
                f"a batch can have at most {OPERATIONS_MAX} operations, not {len(operations)}: use"
                " a pipeline, which has no limit"
            )
        outcomes = partial(wire.outcomes_of, operations, codec=self.codec)
        fields: maps.Operation = {"ops": self._all_fields(operations)}
        return RequestSpec("batch", fields, _kind_of(operations), outcomes)

    def txn(
        self,
        compare: Sequence[Compare],
        then: Sequence[Operation],
        otherwise: Sequence[Operation],
        fence: Fence | None,
    ) -> RequestSpec[TxnResult]:
        """Build a ``txn``."""
        if isinstance(compare, Compare):
            raise TypeError(f"expected a list of conditions, not {compare!r}")
        fields: maps.Operation = {
            "compare": [wire.compare_fields(comparison, self.codec) for comparison in compare],
            "then": self._all_fields(then),
            "else": self._all_fields(otherwise),
        }
        with_fence(fields, fence)
        read = partial(wire.txn_of, then, otherwise, codec=self.codec)
        return RequestSpec("txn", fields, _kind_of([*then, *otherwise]), read)

    def delete_range(
        self, prefix: Text | None, *, start: Text | None, end: Text | None, fence: Fence | None
    ) -> RequestSpec[int]:
        """Build a ``delete_range``."""
        fields = with_fence(_range_fields(prefix, start, end), fence)
        return RequestSpec(
            "delete_range", fields, Kind.MUTATION, wire.result_reader("delete_range")
        )

    def page(
        self,
        prefix: Text | None,
        start: Text | None = None,
        end: Text | None = None,
        *,
        after: Text | None = None,
        **options: Any,
    ) -> RequestSpec[Page[V]]:
        """Build a ``range`` that returns one page. An option that is None or false is not sent."""
        fields: Any = _range_fields(prefix, start, end)
        fields["limit"] = PAGE_LIMIT
        if after is not None:
            fields["after"] = as_bytes(after)
        for name, value in options.items():
            if value is not None and value is not False:
                fields[name] = value
        return RequestSpec("range", fields, Kind.READ, partial(wire.page_of, codec=self.codec))

    def next_page(
        self, prefix: Text, before: Page[V], *, snapshot: bool = True, **options: Any
    ) -> RequestSpec[Page[V]] | None:
        """Build the request for the next page, with the options of the first; None: no more."""
        if not before.more or not before.items:
            return None
        last = before.items[-1].key
        at_rev = before.at_rev if snapshot else None
        return self.page(prefix, after=last, at_rev=at_rev, **options)

    def claim_job(self, prefix: bytes, token: bytes, max_attempts: int) -> RequestSpec[ClaimReply]:
        """Build a ``claim_job``."""
        fields: maps.Operation = {"prefix": prefix, "token": token, "max_attempts": max_attempts}
        read = partial(msgspec.convert, type=ClaimReply)
        return RequestSpec("claim_job", fields, Kind.MUTATION, read)

    def next_job(self, prefix: bytes) -> RequestSpec[NextJobReply]:
        """Build a ``next_job``."""
        read = partial(msgspec.convert, type=NextJobReply)
        return RequestSpec("next_job", {"prefix": prefix}, Kind.READ, read)

    def _all_fields(self, operations: Sequence[Operation]) -> list[maps.Operation]:
        return [operation.fields(self.codec) for operation in operations]


def _kind_of(operations: Sequence[Operation]) -> Kind:
    return (
        Kind.MUTATION if any(operation.op in WRITE_OPS for operation in operations) else Kind.READ
    )


def operations_of(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations as a list.

    Raises:
        TypeError: One of them is not an operation.
    """
    if isinstance(operations, Operation) or not isinstance(operations, Iterable):
        raise TypeError(f"expected a list of operations, not {operations!r}")
    found = list(operations)
    for operation in found:
        if not isinstance(operation, Operation):
            raise TypeError(
                f"{operation!r} is not an operation: use {', '.join(_NAMES[:-1])} or {_NAMES[-1]}"
            )
    return found


def get_many(keys: list[bytes]) -> RequestSpec[maps.Result]:
    """Build a ``get_many``."""
    return RequestSpec("get_many", {"keys": keys}, Kind.READ, wire.whole_reply)


def at_once(
    writes: list[maps.Operation], fence: Fence | None = None
) -> RequestSpec[list[maps.Result]]:
    """Build a ``txn`` without conditions from the fields of its writes. No result is converted."""
    fields = with_fence({"then": writes}, fence)
    return RequestSpec("txn", fields, Kind.MUTATION, itemgetter("results"))


def count(prefix: Text) -> RequestSpec[int]:
    """Build a ``range`` that returns the number of keys."""
    fields: maps.Operation = {**_range_fields(prefix, None, None), "count_only": True}
    return RequestSpec("range", fields, Kind.READ, itemgetter("count"))


def ask(
    op: str, endpoint: str | None = None, fields: maps.NodeRequest | None = None
) -> RequestSpec[maps.Result]:
    """Build a request about a node itself: any node, or the one at ``endpoint``.

    Raises:
        ValueError: ``endpoint`` is not valid.
    """
    node = None if endpoint is None else _parse_endpoint(endpoint)
    return RequestSpec(op, fields or {}, Kind.READ, wire.whole_reply, node)


def outcome_of(reply: maps.Result) -> Settled:
    """Classify a node's reply for the routing of the call."""
    leader = wire.leader_of(reply)
    return OkReply(leader) if reply["ok"] else ErrorReply(wire.error_of(reply), leader)


def parse_endpoints(endpoints: str | Sequence[str]) -> tuple[str, ...]:
    """Return the endpoints as a tuple without duplicates. ``host:7401`` means ``tcp://host:7401``.

    Raises:
        ValueError: An endpoint is not valid, or there is none.
        TypeError: An endpoint is not a str.
    """
    parts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
    if not isinstance(parts, Iterable) or not all(isinstance(part, str) for part in parts):
        raise TypeError(
            f"endpoints is {endpoints!r}: expected a str such as tcp://127.0.0.1:7401, or a list"
        )
    found = tuple(dict.fromkeys(_parse_endpoint(part) for part in parts if part.strip()))
    if not found:
        raise ValueError("a client needs at least one endpoint, such as tcp://127.0.0.1:7401")
    return found


def _parse_endpoint(text: str) -> str:
    endpoint = text.strip()
    if "://" not in endpoint:
        endpoint = f"tcp://{endpoint}"
    if endpoint.startswith("ipc://"):
        return endpoint
    if endpoint.startswith(("http://", "https://")):
        raise ValueError(
            f"{endpoint!r} is not an endpoint, but an HTTP address: {CLIENT_PORT_ADVICE}"
        )
    if endpoint.startswith(("redis://", "rediss://")):  # It may have a password.
        raise ValueError(f"this is not an endpoint, but a Redis address: {CLIENT_PORT_ADVICE}")
    if not (_TCP_ENDPOINT.fullmatch(endpoint) and 1 <= split_address(endpoint).port <= _PORT_MAX):
        raise ValueError(
            f"{endpoint!r} is not an endpoint: write it with host and port, such as"
            " tcp://127.0.0.1:7401"
        )
    return endpoint


def _range_fields(prefix: Text | None, start: Text | None, end: Text | None) -> maps.Operation:
    if prefix is not None:
        if start is not None or end is not None:
            raise ValueError("a range needs either prefix, or start and end, not both")
        return {"prefix": as_bytes(prefix)}
    if start is None or end is None:
        raise ValueError("a range needs prefix, or start and end")
    return {"start": as_bytes(start), "end": as_bytes(end)}
