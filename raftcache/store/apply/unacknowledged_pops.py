"""Holds popped elements until their client has them, and returns them otherwise.

The elements wait in a key below ``HELD_PREFIX`` that is bound to the session of the pop. Deleting
the key delivers them. They return to their place on request, or when the session ends.

The key holds a list, so that the history does not keep the elements. Its first element describes
the pop, and the others are those that were popped. No request can write the elements of such a key.
All of this is part of version 7.
"""

from typing import Final

import msgspec

from ...common.progress import report_progress, with_progress
from ...operations import HELD_PREFIX
from ..collections.actions import CollectionType, Push, PutScores, Ranks, Slice, WriteAction
from ..collections.execute import execute
from ..collections.values import Collection
from ..model.records import Record, Span, prefix_end
from ..state.keyspace import Keyspace
from .context import StagedChanges

_HELD: Final = Span(HELD_PREFIX, prefix_end(HELD_PREFIX))


class Origin(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where elements were popped, and when their key was to end.

    ``drop``: they do not return when the session ends.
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


def held_list(origin: Origin, elements: list[bytes]) -> Collection:
    """Return the value of a key that holds these elements."""
    described, _ = execute("list", None, Push([_encode(origin)]))
    held, _ = execute("list", described, Push(elements))
    assert held is not None, "elements were added"
    return held


def return_held(view: Keyspace | StagedChanges, held: Record) -> int:
    """Put the elements in a record back, and return how many. The caller removes its key.

    They are dropped if their key has another type now, or would have expired.
    """
    origin = _origin_of(held)
    if origin is None or not isinstance(held.value, Collection):
        return 0
    before = view.get(origin.key)
    present = None if before is None else before.value
    if present is not None and not (
        isinstance(present, Collection) and present.type == origin.type
    ):
        return 0
    if before is None and 0 < origin.deadline_ms <= view.time_ms:
        return 0
    elements = execute("list", held.value, Slice(Ranks(1)))[1].members or []
    action: WriteAction = Push(elements[::-1], left=not origin.last)
    if origin.type == "zset":
        action = PutScores(elements, origin.scores, only="new")
    after, _ = execute(origin.type, present, action)
    if after is not None and after is not present:
        lifetime = before or origin
        view.put(origin.key, after, before, lifetime.deadline_ms, ttl_ms=lifetime.ttl_ms)
    report_progress()
    return len(elements)


def return_all_held(keyspace: Keyspace, keys: list[bytes]) -> None:
    """Put back what the keys of a session that has ended hold, the last pop first."""
    records = [keyspace.get(key) for key in with_progress(keys) if key.startswith(HELD_PREFIX)]
    for held in sorted(filter(None, records), key=lambda record: record.mod_rev, reverse=True):
        origin = _origin_of(held)
        if origin is not None and not origin.drop:
            return_held(keyspace, held)


def drop_held(view: Keyspace | StagedChanges, span: Span) -> None:
    """Remove the keys that hold elements of the keys in ``span``."""
    dropped = [
        (key, held)
        for key, held in with_progress([*view.scan(_HELD, {})])
        if (origin := _origin_of(held)) is not None and origin.key in span
    ]
    if dropped:
        view.remove_all(dropped)


def _origin_of(held: Record) -> Origin | None:
    """Return the first element of a record; None: a client has put something else there."""
    value = held.value
    if not held.session or not isinstance(value, Collection):
        return None
    first = execute("list", value, Slice(Ranks(0, 0)))[1].members
    return _decode(first[0]) if first else None
