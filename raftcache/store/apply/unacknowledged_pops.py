"""Stores popped elements until the pop is acknowledged, and requeues them if it is not.

The elements are stored in an ephemeral key under ``HELD_PREFIX``, which belongs to the session of
the pop. Deleting that key acknowledges the pop. The elements are requeued on request, or when the
session ends.

The key's value is a list rather than a string, because the history does not keep the contents of
collections. The first element is the encoded :class:`Origin`, and the popped elements follow.
Clients can't write to such a list. These rules are part of command version 7.
"""

from typing import Final

import msgspec

from raftcache.common.process.progress import report_progress, with_progress
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.actions import (
    CollectionType,
    Push,
    PutScores,
    Ranks,
    Slice,
    WriteAction,
)
from raftcache.store.collections.execute import execute
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Record, Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .context import StagedChanges

_UNACKNOWLEDGED: Final = Span(HELD_PREFIX, prefix_end(HELD_PREFIX))


class Origin(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where elements were popped, and when their key was due to expire.

    With ``drop``, the elements are not requeued when the session ends.
    """

    key: bytes
    type: CollectionType
    last: bool
    scores: list[float]
    deadline_ms: int
    ttl_ms: int
    drop: bool


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Origin).decode


def unacknowledged_list(origin: Origin, elements: list[bytes]) -> Collection:
    """Return the list that stores the origin and the elements of an unacknowledged pop."""
    described, _ = execute("list", None, Push([_encode(origin)]))
    popped, _ = execute("list", described, Push(elements))
    assert popped is not None, "elements were added"
    return popped


def requeue(view: Keyspace | StagedChanges, popped: Record) -> int:
    """Requeue the elements of a pop and return their number. The caller removes the pop's key.

    The elements are dropped if their original key now has a different type, or would have expired.
    """
    origin = origin_of(popped)
    if origin is None or not isinstance(popped.value, Collection):
        return 0
    before = view.get(origin.key)
    present = None if before is None else before.value
    if present is not None and not (
        isinstance(present, Collection) and present.type == origin.type
    ):
        return 0
    if before is None and 0 < origin.deadline_ms <= view.time_ms:
        return 0
    elements = execute("list", popped.value, Slice(Ranks(1)))[1].members or []
    action: WriteAction = Push(elements[::-1], left=not origin.last)
    if origin.type == "zset":
        action = PutScores(elements, origin.scores, only="new")
    after, _ = execute(origin.type, present, action)
    if after is not None and after is not present:
        lifetime = before or origin
        view.put(origin.key, after, before, lifetime.deadline_ms, ttl_ms=lifetime.ttl_ms)
        if present is not None:
            view.count_edit(origin.key, present, after)
    report_progress()
    return len(elements)


def requeue_all(keyspace: Keyspace, keys: list[bytes]) -> None:
    """Requeue the unacknowledged pops among the keys of an ended session, newest first."""
    records = [keyspace.get(key) for key in with_progress(keys) if key.startswith(HELD_PREFIX)]
    for popped in sorted(filter(None, records), key=lambda record: record.mod_rev, reverse=True):
        origin = origin_of(popped)
        if origin is not None and not origin.drop:
            requeue(keyspace, popped)


def drop_unacknowledged(view: Keyspace | StagedChanges, span: Span) -> None:
    """Discard the unacknowledged pops whose elements came from keys in ``span``."""
    dropped = [
        (key, popped)
        for key, popped in with_progress(list(view.scan(_UNACKNOWLEDGED, {})))
        if (origin := origin_of(popped)) is not None and origin.key in span
    ]
    if dropped:
        view.remove_all(dropped)


def origin_of(popped: Record) -> Origin | None:
    """Decode the origin of an unacknowledged pop. Return None if the record is not such a pop."""
    value = popped.value
    if not popped.session or not isinstance(value, Collection):
        return None
    first = execute("list", value, Slice(Ranks(0, 0)))[1].members
    return _decode(first[0]) if first else None
