"""The types of the maps that requests and replies consist of (docs/reference/protocol.md).

At run time, these maps are plain dicts, and nothing validates them. Most code handles operations of
any kind, so one type has the fields of all operations, and one type has the fields of all results.
Only the fields that the client or the gateway uses are declared.

:mod:`raftcache.operations` defines which operation has which fields.
tests/raftcache/client/requests/test_maps.py checks that the definitions agree.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, NotRequired, TypeAlias, TypedDict

from raftcache.operations import (
    ConditionField,
    ConnectedCount,
    DatabaseEvent,
    JobWrite,
    Notification,
    RedisEntryKind,
    StepName,
    WaitingCount,
)

if TYPE_CHECKING:  # The client does not load the store.
    from raftcache.store.collections.actions import Action, CollectionType
    from raftcache.store.collections.outcome import Leaf, Unmet

MaybeNone: TypeAlias = Any
"""As in typeshed: None is possible, but a reader that knows the operation need not check for it."""

OperationName: TypeAlias = Literal[
    "append",
    "batch",
    "collection",
    "collection_read",
    "copy",
    "delete",
    "delete_range",
    "expire",
    "get",
    "group",
    "incr",
    "incr_float",
    "mark",
    "range",
    "redis_hold",
    "redis_transaction",
    "set",
    "set_deadline",
    "stat",
]


class Condition(TypedDict):
    """A condition of a ``txn`` or a ``group``."""

    key: bytes
    field: ConditionField
    cmp: Literal["=", "!=", "<", ">"]
    to: bytes | int
    end: NotRequired[bytes]
    max_create_rev: NotRequired[int]


_ElseBranch = TypedDict("_ElseBranch", {"else": "list[Operation]"}, total=False)


class Operation(_ElseBranch, total=False):
    """A request, or a part of a batch, a group or a transaction."""

    op: OperationName
    id: int | str
    read: Literal["linearizable", "local"]
    session: int
    seq: int
    ack: int
    fence: Mapping[str, object]

    # Single keys
    key: bytes
    value: bytes
    by: int | bytes
    strict: bool
    offset: int
    prev: bool
    if_mod_rev: int
    if_value: bytes
    target: bytes
    move: bool
    replace: bool

    # Lifetimes
    ttl_ms: int | None
    unix_ms: int
    keep_ttl: bool
    sliding: bool
    bind: bool
    if_ttl: bool
    only: Literal["later", "earlier"]

    # Collections
    type: "CollectionType | MaybeNone"
    action: "Action"
    quiet: bool
    left: bool
    others: list[bytes]
    hold: bytes | int
    """For a pop, the key that holds the elements. Otherwise, the number of a write barrier."""
    drop: bool
    give_back: bool
    reader: int
    mod_rev: int
    last: bool

    # Ranges
    prefix: bytes
    start: bytes
    end: bytes
    after: bytes | int
    """For a range, a key. In a :class:`NodeRequest`, a position."""
    limit: int
    at_rev: int
    keys_only: bool
    containing: bytes
    count_only: bool
    collections: bool
    reverse: bool
    flush: bool
    keep_bound: bool
    keep_recipes: bool

    # Requests with several operations
    keys: list[bytes]
    ops: "list[Operation]"
    compare: list[Condition]
    do: "list[Operation]"
    then: "list[Operation]"
    job_write: JobWrite
    waited_ms: int

    # Large transactions and write barriers
    step: StepName
    transaction: int
    databases: Sequence[int]
    read_only: bool
    hold_ms: int

    # Watches
    from_rev: int
    wait_ms: int
    notify: list[DatabaseEvent]

    # Sessions and jobs
    client: str
    token: bytes
    max_attempts: int


class NodeRequest(Operation, total=False):
    """A request about a node, or about the state that nodes keep for the Redis gateways."""

    at: int
    brief: bool
    topic: Literal["jobs", "locks"]

    # Scripts and cursors
    name: str
    used: str
    generation: int
    loaded: bool
    catch_up: bool
    instance: str
    entries: list[tuple[RedisEntryKind, str, bytes]]

    # Subscriptions and reports
    gateway: str
    epoch: str
    update: bytes
    leave: bool
    unserved: list[str]
    report: bytes
    waiting: list[WaitingCount]
    connected: list[ConnectedCount]


class Item(TypedDict, total=False):
    """A key in the result of a ``range``."""

    key: bytes
    value: bytes
    mod_rev: int
    create_rev: int
    key_version: int
    ttl_ms: int | None
    session: int | None
    type: "CollectionType | None"
    length: int
    size: int


class Event(TypedDict, total=False):
    """A change in the result of a ``watch``."""

    kind: Literal["set", "delete", "expire", "evict"]
    rev: int
    key: bytes
    value: bytes | None
    prev: bytes | None
    prev_omitted: bool
    is_last: bool
    type: "CollectionType"
    length: int


class Leader(TypedDict):
    """The name and the client endpoint of the leader."""

    id: str
    client: str


class Result(TypedDict, total=False):
    """A reply, or the result of one operation in a reply."""

    ok: bool
    reply_dropped: bool

    # Only in whole replies
    id: int
    node: str
    term: int
    leader: Leader | None
    store_rev: int
    cluster_id: str

    # Failures
    error: str
    message: str
    applied: str

    # Single keys
    found: bool
    value: bytes | Any
    """None if the key is missing. For ``incr``, an integer."""
    prev: bytes | None
    prev_omitted: bool
    mod_rev: int
    create_rev: int
    key_version: int
    session: int | MaybeNone
    ttl_ms: int | None
    deadline_ms: int
    unix_ms: int | None
    type: "CollectionType"
    size: int
    created: bool
    copied: bool
    changed: bool
    deleted: Any
    """The number of deleted keys. For a claim of stream entries, a list of IDs."""
    mark: int

    # Collections
    collection_type: "CollectionType | MaybeNone"
    length: int
    count: int
    updated: int
    remaining: int
    position: int
    members: list[bytes] | MaybeNone
    values: list[bytes | MaybeNone] | MaybeNone
    scores: list[float | MaybeNone] | MaybeNone
    numbers: list[int | MaybeNone] | MaybeNone
    rows: list[Any] | MaybeNone
    trees: "list[list[Leaf]] | None"
    last_id: bytes | MaybeNone
    cursor: bytes | None
    unmet: "Unmet | None"
    is_skipped: bool
    """Set only by the gateway: the operation was not sent, because the reply was full."""

    # Ranges
    items: list[Item]
    more: bool
    at_rev: int

    # Requests with several operations
    succeeded: bool
    results: "list[Result]"
    strings: list[bytes | None]
    errors: "list[Result]"
    has_waiters: bool
    databases: list[int]

    # Watches
    events: list[Event]
    notifications: list[Notification]
    next_rev: int

    # Scripts and cursors
    generation: int
    instance: str
    entries: list[tuple[RedisEntryKind, str, bytes]]
    after: int
    never_evict: Sequence[str]

    # Subscriptions
    epoch: str | MaybeNone
    gateways: list[str]
    complete: bool
    updates: list[tuple[int, str, bytes]]
