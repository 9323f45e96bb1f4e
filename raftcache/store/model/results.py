"""The results of commands and queries.

Results also travel from the leader to the node that has forwarded a request, so they are tagged
arrays like the commands. A :class:`Failure` means that nothing was changed. A result never refers
to state that may change later.
"""

from collections.abc import Sequence
from typing import TypeAlias

import msgspec

from raftcache.operations import DatabaseEvent, Notification
from raftcache.store.collections.actions import CollectionType
from raftcache.store.collections.outcome import Outcome, StreamOutcome


class GetResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The record of a key. If the key is missing: not found, no value, all revisions 0.

    ``ttl_ms`` is the remaining time to live, at least 0; None: the key does not expire. ``session``
    is the session that the key is bound to; None: none.
    """

    found: bool = False
    value: bytes | None = None
    mod_rev: int = 0
    create_rev: int = 0
    key_version: int = 0
    ttl_ms: int | None = None
    session: int | None = None


class SetResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """A value was stored.

    If ``has_prev`` is true, the previous value was requested and is ``prev`` (None: there was no
    key). ``prev_omitted``: it is too large to return.
    """

    mod_rev: int
    created: bool
    prev: bytes | None = None
    has_prev: bool = False
    prev_omitted: bool = False


class DeleteResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The key does not exist any more; ``deleted`` is 1 if it did. ``prev``: see SetResult."""

    deleted: int
    prev: bytes | None = None
    has_prev: bool = False
    prev_omitted: bool = False


class IncrResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """The number after the addition."""

    value: int
    mod_rev: int


class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One key of a range; ``value`` is None if only keys were requested."""

    key: bytes
    value: bytes | None
    mod_rev: int
    create_rev: int
    key_version: int


class ItemWithLifetime(Item, frozen=True):
    """A key that expires or is bound to a session.

    Only queries return it. Sessions save the results of commands, which all nodes encode alike.
    """

    ttl_ms: int | None
    session: int | None


class CollectionItem(Item, frozen=True):
    """A key with a collection, its number of elements and its memory.

    ``type`` is None if it stands for a string, after a :class:`MixedRangeResult` was decoded.
    """

    ttl_ms: int | None = None
    session: int | None = None
    type: CollectionType | None = None
    length: int = 0
    size: int = 0


class RangeResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """One page of a range, at revision ``at_rev``.

    ``count`` is the number of items, or the number of keys in the whole range if only that was
    requested. ``more``: the range continues after the last item.
    """

    items: list[Item]
    count: int
    more: bool
    at_rev: int


class MixedRangeResult(RangeResult, frozen=True, tag=25):
    """A page with collections in a command's result. Items keep their type in the reply cache."""

    items: list[CollectionItem]  # type: ignore[assignment]


class ExpireResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """Whether the key exists and has the requested deadline now."""

    found: bool


class DeleteRangeResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """How many keys were removed."""

    deleted: int


class IncrFloatResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=14):
    """The number after the addition, as it is stored."""

    value: bytes
    mod_rev: int


class AppendResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=15):
    """The length of the whole value."""

    size: int


class CopyResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=16):
    """Whether the key was copied, and whether it existed."""

    copied: bool
    found: bool


class DeadlineResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=17):
    """Whether the key existed and the conditions held."""

    changed: bool


class StatResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=18):
    """The length of a value, and the end of its key.

    ``deadline_ms`` is in cluster time; 0: there is none. ``unix_ms`` is the Unix time that was
    given with it; None: there was none.
    """

    found: bool = False
    size: int = 0
    mod_rev: int = 0
    ttl_ms: int | None = None
    deadline_ms: int = 0
    unix_ms: int | None = None


class CollectionStatResult(StatResult, frozen=True, tag=23):
    """The same for a collection: ``size`` is its memory, and ``length`` counts its elements."""

    collection_type: CollectionType = "list"
    length: int = 0


class CollectionResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=24):
    """The outcome of an action on a collection, and the revision of its key; 0: it is missing.

    ``position`` tells which of several keys a pop has used.
    """

    outcome: Outcome | StreamOutcome
    mod_rev: int = 0
    position: int = 0


class MarkResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=19):
    """The WATCH token of a key."""

    mark: int


class ClaimResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=20):
    """The ID of the job that was claimed; None: there is none. ``more``: other jobs are free.

    ``create_rev`` is that of the claim. ``abandoned``: the previous attempt ended without a
    release, and no delay has followed it.
    """

    more: bool
    job: int | None = None
    attempt: int = 0
    create_rev: int = 0
    abandoned: bool = False


class NextJobResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=21):
    """In how many milliseconds a job is free; None: none waits. ``time_ms`` is the cluster time."""

    wait_ms: int | None
    time_ms: int
    at_rev: int


class Failure(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """The operation was refused and has changed nothing.

    ``error`` is the code in the reply. For ``conflict``, ``mod_rev`` and ``value`` are the current
    revision and value of the key (0 and None: it does not exist); ``value_omitted``: the value is
    too large to return. For ``compacted``, ``oldest`` is the oldest revision that can still be
    read. For ``overloaded``, ``retry_after_ms`` says when to try again. For ``wrong_type``,
    ``value`` is the name of the key's type, if that is the reason.
    """

    error: str
    message: str
    mod_rev: int | None = None
    value: bytes | None = None
    value_omitted: bool = False
    oldest: int | None = None
    retry_after_ms: int | None = None


class ValuesResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=26):
    """The values of keys. None: the key is missing, or ``errors`` has its position."""

    values: list[bytes | None]
    errors: list[tuple[int, Failure]]


class SessionResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """A session and its remaining time to live; 0: it was closed."""

    session: int
    ttl_ms: int


class ReplyNotKept(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """A retried command was already executed, but its reply was too large for the reply cache."""


class CompactResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=13):
    """The oldest revision that can still be read. A watch may start with the next one."""

    oldest: int


class BackupResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=29):
    """The time of a backup was recorded."""


class TxnResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """The result of a transaction or a group.

    ``succeeded`` says whether the conditions were met. ``results`` has one result for each
    operation that was executed. Only the results of a group may be failures.
    """

    succeeded: bool
    results: list["SingleResult"]


class ChunkResult(TxnResult, frozen=True, tag=27):
    """The result of a step of a large transaction. It is always cached."""

    has_waiters: bool = False
    """After a commit: other clients may wait for the locks, and should have their turn."""


class LocksResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=28):
    """The Redis databases that large transactions have locked."""

    databases: list[int]


SingleResult: TypeAlias = (
    GetResult
    | SetResult
    | DeleteResult
    | IncrResult
    | RangeResult
    | MixedRangeResult
    | ExpireResult
    | DeleteRangeResult
    | IncrFloatResult
    | AppendResult
    | CopyResult
    | DeadlineResult
    | StatResult
    | CollectionStatResult
    | CollectionResult
    | MarkResult
    | ClaimResult
    | NextJobResult
    | ValuesResult
    | TxnResult
    | ChunkResult
    | LocksResult
    | SessionResult
    | ReplyNotKept
    | CompactResult
    | BackupResult
    | Failure
)


class BatchResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """One result for each operation, in order."""

    results: list[SingleResult]


Result: TypeAlias = SingleResult | BatchResult


def wrong_type(found: str, wanted: str = "string") -> Failure:
    """Return the failure of an operation on a key of another type."""
    message = f"the key holds a {found}, and not a {wanted}: nothing was changed"
    return Failure("wrong_type", message, value=found.encode())


class Watch(msgspec.Struct, frozen=True, gc=False):
    """A request for the events of a key or prefix."""

    key: bytes
    """The key, or the prefix of the keys."""
    is_prefix: bool
    from_rev: int | None
    """The first revision to return; None: the next one."""
    wait_ms: int
    """How long to wait for an event before an empty reply; 0: don't wait."""
    prev: bool
    """Events include the previous value."""
    notify: frozenset[DatabaseEvent] = frozenset()
    """The keyspace notifications that the result has in addition to the events."""


class Event(msgspec.Struct, frozen=True, gc=False):
    """One change of one key."""

    kind: str
    """``set``, ``delete``, ``expire`` or ``evict``."""
    rev: int
    key: bytes
    value: bytes | None
    """The new string; None: the key was removed, or has a collection."""
    prev: bytes | None = None
    """The previous value; None: there was none, or it was not requested or left out."""
    prev_omitted: bool = False
    """The previous value was left out because it was a collection, or the revision is large."""
    is_last: bool = False
    """No other event of this revision follows for the same watch."""
    type: CollectionType | None = None
    """The type of a collection that was written. Its event has no value."""
    length: int = 0
    """The number of its elements."""


class WatchResult(msgspec.Struct, frozen=True, gc=False):
    """Events in order, and the revision with which to continue."""

    events: list[Event]
    next_rev: int
    prev: bool = False
    """The events include the previous value."""
    size_bytes: int = 0
    """The size of the events."""
    notifications: Sequence[Notification] = ()
